/**
 * An S3 stub that is as strict as S3. It verifies signatures and the SHA-256 of each body independently of
 * the code under test. It supports If-None-Match, ranges, paginated listings and fault injection.
 */
import { createHash, createHmac } from 'node:crypto';
import { createServer, type IncomingMessage, type Server, type ServerResponse } from 'node:http';
import { createServer as createTlsServer } from 'node:https';
import type { AddressInfo } from 'node:net';
import type { Ports } from '../../src/foundation/ports.ts';
import { realPorts } from '../../src/foundation/real_ports.ts';

export const ACCESS_KEY = 'AKIDTEST';
export const SECRET_KEY = 'secret/with+signs=';

export interface StubRequest {
  readonly method: string;
  /** The object key within the bucket. Empty for a list request. */
  readonly key: string;
  readonly headers: IncomingMessage['headers'];
}

/**
 * The fault to inject into a request: none, an error response, or a dropped connection before or after the
 * request takes effect.
 */
export type Fault = 'none' | 'refuse' | 'break' | 'break after' | readonly [status: number, code: string];

interface StoredObject {
  readonly bytes: Buffer;
  readonly modified: Date;
}

const hash = (data: Buffer | string): string => createHash('sha256').update(data).digest('hex');
const hmac = (key: Buffer | string, text: string): Buffer => createHmac('sha256', key).update(text).digest();
const uriEncode = (text: string): string =>
  encodeURIComponent(text).replace(/[!'()*]/g, (sign) => `%${sign.charCodeAt(0).toString(16).toUpperCase()}`);

/** Returns ports that skip retry backoffs but keep request timeouts. */
export const portsWithoutBackoff = (): Ports => {
  const ports = realPorts();
  const { after } = ports.timers;
  return {
    ...ports,
    timers: { ...ports.timers, after: (ms, run) => after(ms < 20_000 ? 0 : ms, run) },
  };
};

interface TlsIdentity {
  readonly cert: string;
  readonly key: string;
}

export class S3Stub {
  readonly objects = new Map<string, StoredObject>();
  readonly requests: StubRequest[] = [];
  /** Chooses the fault for each correctly signed request. */
  fault: (request: StubRequest) => Fault = () => 'none';
  supportsConditionalPut = true;
  pageSize = 1_000;
  sessionToken: string | undefined;
  readonly #server: Server;
  readonly #scheme: string;

  private constructor(tls: TlsIdentity | undefined) {
    this.#scheme = tls === undefined ? 'http' : 'https';
    this.#server = tls === undefined ? createServer() : createTlsServer(tls);
    this.#server.on('request', (request: IncomingMessage, response: ServerResponse) => {
      const chunks: Buffer[] = [];
      request.on('data', (chunk: Buffer) => chunks.push(chunk));
      request.on('end', () => this.#respond(request, Buffer.concat(chunks), response));
    });
  }

  static async start(tls?: TlsIdentity): Promise<S3Stub> {
    const stub = new S3Stub(tls);
    await new Promise<void>((resolve) => stub.#server.listen(0, '127.0.0.1', resolve));
    return stub;
  }

  get env(): Record<string, string> {
    const { port } = this.#server.address() as AddressInfo;
    return {
      AWS_ACCESS_KEY_ID: ACCESS_KEY,
      AWS_SECRET_ACCESS_KEY: SECRET_KEY,
      AWS_ENDPOINT_URL_S3: `${this.#scheme}://127.0.0.1:${port}`,
      // Ignore the AWS configuration of the local user.
      HOME: '/nonexistent',
      AWS_EC2_METADATA_DISABLED: 'true',
    };
  }

  async stop(): Promise<void> {
    this.#server.closeAllConnections();
    await new Promise((resolve) => this.#server.close(resolve));
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.stop();
  }

  #respond(request: IncomingMessage, body: Buffer, response: ServerResponse): void {
    const url = new URL(request.url ?? '/', 'http://stub');
    const [, bucket = '', ...path] = url.pathname.split('/');
    const key = decodeURIComponent(path.join('/'));
    const method = request.method ?? '';
    const refuse = (status: number, code: string): void => {
      response.writeHead(status).end(`<Error><Code>${code}</Code><Message>as told</Message></Error>`);
    };
    const problem = signatureProblem(request, url, body, 's3');
    if (problem !== undefined) return refuse(403, problem);
    if (request.headers['x-amz-security-token'] !== this.sessionToken) return refuse(403, 'InvalidToken');
    if (bucket !== 'bucket') return refuse(404, 'NoSuchBucket');
    const { headers } = request;
    const md5 = headers['content-md5'];
    if (md5 !== undefined && md5 !== createHash('md5').update(body).digest('base64'))
      return refuse(400, 'BadDigest');
    this.requests.push({ method, key, headers });
    const fault = this.fault({ method, key, headers });
    if (typeof fault !== 'string') return refuse(...fault);
    if (fault === 'refuse') return refuse(503, 'SlowDown');
    if (fault === 'break') return void request.socket.destroy();
    if (method === 'PUT') {
      const isTaken =
        this.objects.has(key) && this.supportsConditionalPut && request.headers['if-none-match'] === '*';
      if (isTaken) return refuse(412, 'PreconditionFailed');
      this.objects.set(key, { bytes: body, modified: new Date() });
    } else if (method === 'DELETE') this.objects.delete(key);
    if (fault === 'break after') return void request.socket.destroy();
    if (method !== 'GET') return void response.writeHead(method === 'PUT' ? 200 : 204).end();
    if (key === '') return this.#list(url, response);
    const found = this.objects.get(key);
    if (found === undefined) return refuse(404, 'NoSuchKey');
    const [, from, to] = /^bytes=(\d+)-(\d+)$/.exec(request.headers.range ?? '') ?? [];
    if (from === undefined) return void response.writeHead(200).end(found.bytes);
    if (Number(from) >= found.bytes.length) return refuse(416, 'InvalidRange');
    response.writeHead(206).end(found.bytes.subarray(Number(from), Number(to) + 1));
  }

  #list(url: URL, response: ServerResponse): void {
    const prefix = url.searchParams.get('prefix') ?? '';
    const after = url.searchParams.get('continuation-token') ?? '';
    const keys = [...this.objects.keys()].filter((key) => key.startsWith(prefix) && `+${key}` > after).sort();
    const page = keys.slice(0, this.pageSize);
    const isCut = keys.length > page.length;
    const items = page.map((key) => {
      const { bytes, modified } = this.objects.get(key)!;
      return `<Contents><Key>${key.replaceAll('&', '&amp;')}</Key><LastModified>${modified.toISOString()}</LastModified><Size>${bytes.length}</Size></Contents>`;
    });
    const next = isCut ? `<NextContinuationToken>+${page.at(-1)}</NextContinuationToken>` : '';
    response.end(
      `<?xml version="1.0"?><ListBucketResult><IsTruncated>${isCut}</IsTruncated>${items.join('')}${next}</ListBucketResult>`,
    );
  }
}

/**
 * Verifies AWS Signature Version 4 as specified. Returns an S3 error code, or undefined if the signature is
 * valid.
 */
export function signatureProblem(
  request: IncomingMessage,
  url: URL,
  body: Buffer,
  service: string,
): string | undefined {
  const { authorization = '' } = request.headers;
  const match =
    /^AWS4-HMAC-SHA256 Credential=([^/]+)\/(\d{8})\/([^/]+)\/\w+\/aws4_request, SignedHeaders=([^,]+), Signature=([0-9a-f]{64})$/.exec(
      authorization,
    );
  if (match === null) return 'AccessDenied';
  const [, id, day = '', region = '', names = '', signature] = match;
  if (id !== ACCESS_KEY) return 'InvalidAccessKeyId';
  const claimed = service === 's3' ? String(request.headers['x-amz-content-sha256']) : hash(body);
  if (claimed !== hash(body)) return 'XAmzContentSHA256Mismatch';
  const query = [...url.searchParams].map(([name, value]) => `${uriEncode(name)}=${uriEncode(value)}`).sort();
  const headers = names.split(';').map((name) => `${name}:${String(request.headers[name]).trim()}\n`);
  const path = url.pathname.split('/').map((part) => uriEncode(decodeURIComponent(part)));
  const canonical = [request.method, path.join('/'), query.join('&'), headers.join(''), names, claimed];
  const date = String(request.headers['x-amz-date']);
  const scope = `${day}/${region}/${service}/aws4_request`;
  const text = ['AWS4-HMAC-SHA256', date, scope, hash(canonical.join('\n'))].join('\n');
  const key = hmac(hmac(hmac(hmac(`AWS4${SECRET_KEY}`, day), region), service), 'aws4_request');
  return hmac(key, text).toString('hex') === signature ? undefined : 'SignatureDoesNotMatch';
}
