/** Sends one HTTP request and reads the response. `fetch` cannot be given certificate authorities. */
import { request as httpRequest, type IncomingMessage } from 'node:http';
import { request as httpsRequest } from 'node:https';
import { buffer } from 'node:stream/consumers';
import { AwsV4Signer } from 'aws4fetch';
import { messageOf } from '../../foundation/errors.ts';
import type { Timers } from '../../foundation/ports.ts';

export interface HttpRequest {
  readonly method: string;
  readonly url: URL;
  readonly headers: Readonly<Record<string, string>>;
  readonly body?: Uint8Array | undefined;
  readonly timeoutMs: number;
}

export interface HttpResponse {
  readonly status: number;
  readonly bytes: Buffer;
}

export interface S3Credentials {
  readonly accessKeyId: string;
  readonly secretAccessKey: string;
  readonly sessionToken?: string;
  /** The wall-clock expiry time, or undefined if the credentials do not expire. */
  readonly expiresMs?: number | undefined;
}

/** Adds an AWS Signature Version 4. For S3, the body's hash must be among the headers. */
export async function signRequest(
  request: HttpRequest,
  credentials: S3Credentials,
  { nowMs, ...scope }: { readonly service: string; readonly region: string; readonly nowMs: number },
): Promise<HttpRequest> {
  const { url, headers } = await new AwsV4Signer({
    ...{ ...credentials, ...scope, ...request, url: request.url.toString(), body: request.body ?? null },
    datetime: new Date(nowMs).toISOString().replace(/[:-]|\.\d{3}/g, ''),
  }).sign();
  return { ...request, url, headers: Object.fromEntries(headers) };
}

/**
 * Follows no redirect.
 * @throws Error if no complete response arrives in time, or if the signal aborts
 */
export async function exchange(
  { method, url, headers, body, timeoutMs }: HttpRequest,
  {
    timers,
    ca,
    signal,
  }: { readonly timers: Timers; readonly ca: string | undefined; readonly signal: AbortSignal },
): Promise<HttpResponse> {
  signal.throwIfAborted();
  const trust = ca === undefined ? {} : { ca, allowPartialTrustChain: true };
  const send = url.protocol === 'https:' ? httpsRequest : httpRequest;
  const request = send(url, { method, headers: { 'user-agent': 'kvorum', ...headers }, ...trust });
  const stop = (): void => void request.destroy(new Error('no answer in time'));
  const timer = timers.after(timeoutMs, stop);
  signal.addEventListener('abort', stop);
  try {
    return await new Promise((resolve, reject) => {
      request.on('error', reject).on('response', (response: IncomingMessage) => {
        buffer(response).then((bytes) => resolve({ status: response.statusCode ?? 0, bytes }), reject);
      });
      request.end(body);
    });
  } catch (cause) {
    const { code = '' } = cause as NodeJS.ErrnoException;
    const hint = /SELF_SIGNED|^UNABLE_TO_/.test(code) ? '; name its authority in AWS_CA_BUNDLE' : '';
    // The error for a host with several addresses has a code, but no message.
    throw new Error(`${messageOf(cause) || code}${hint}`, { cause });
  } finally {
    timer.cancel();
    signal.removeEventListener('abort', stop);
    // A store may answer before it has read the body.
    if (!request.writableFinished) request.destroy();
  }
}
