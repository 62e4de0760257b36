/** Encodes the refusal of a connection whose client may speak HTTP/2, HTTP/1.1 or Kvorum's own protocol. */
import { type RefusalEncoder, refusalFrame } from '../admission/refusal.ts';
import { ByteOutput } from '../http2/byte_output.ts';
import { REASON, writeGoAway } from '../http2/frames.ts';
import { overloadedProblem, PROBLEM_TYPE } from './request_limits.ts';

/** How a connection of HTTP/2 begins. */
export const HTTP2_PREFIX = 'PRI ';
const HTTP_METHOD_PATTERN = /^[A-Z]{3}/;

const startOf = (head: Uint8Array): string =>
  Buffer.from(head.subarray(0, HTTP2_PREFIX.length)).toString('latin1');
export const isHttp2 = (head: Uint8Array): boolean => startOf(head) === HTTP2_PREFIX;

/** Over HTTP/2, an error other than OVERLOADED means that the connection is not secure enough. */
export const encodeRefusal: RefusalEncoder = (error, head) => {
  const isOverloaded = error.code === 'OVERLOADED';
  if (isHttp2(head)) {
    const out = new ByteOutput();
    // No SETTINGS frame goes first, although RFC 9113 asks for one. gRPC takes it as proof that the server
    // has accepted the connection, resets its backoff, and would reconnect at once.
    writeGoAway(out, 0, isOverloaded ? REASON.ENHANCE_YOUR_CALM : REASON.INADEQUATE_SECURITY, error.message);
    return out.view();
  }
  if (!HTTP_METHOD_PATTERN.test(startOf(head))) return refusalFrame(error);
  const [status, type, body] = isOverloaded
    ? ['429 Too Many Requests\r\nretry-after: 1', PROBLEM_TYPE, overloadedProblem(error)]
    : ['400 Bad Request', 'text/plain', `${error.message}\n`];
  return Buffer.from(
    `HTTP/1.1 ${status}\r\nconnection: close\r\ncontent-type: ${type}\r\ncontent-length: ${body.length}\r\n\r\n${body}`,
    'latin1',
  );
};
