/** Sends a well-formed HTTP request over a dedicated connection, with or without TLS. */
import { request as overTcp, type RequestOptions } from 'node:http';
import { request as overTls } from 'node:https';
import type { SecureContextOptions, SecureVersion } from 'node:tls';

export interface TlsClient extends SecureContextOptions {
  readonly maxVersion?: SecureVersion;
}

export interface HttpRequest {
  readonly method?: string;
  readonly headers?: Readonly<Record<string, string>>;
  readonly body?: string | undefined;
  /** Certificates for TLS, or undefined for plain HTTP. */
  readonly tls?: TlsClient | undefined;
}

export interface HttpResponse {
  readonly status: number;
  readonly text: string;
}

export function sendHttp(
  address: string,
  path: string,
  { body, tls, ...more }: HttpRequest = {},
): Promise<HttpResponse> {
  const [host, port] = address.split(':');
  const options: RequestOptions = { host, port, path, agent: false, ...more };
  return new Promise((resolve, reject) => {
    const request = tls === undefined ? overTcp(options) : overTls({ ...options, ...tls });
    request.on('error', reject);
    request.on('response', (response) => {
      const parts: Buffer[] = [];
      response.on('data', (part) => parts.push(part));
      response.on('error', reject);
      response.on('end', () =>
        resolve({ status: response.statusCode ?? 0, text: Buffer.concat(parts).toString() }),
      );
    });
    request.end(body);
  });
}

/** Returns the value of an Authorization header for `USER:PASSWORD`. */
export const basic = (pair: string): string => `Basic ${Buffer.from(pair).toString('base64')}`;

/** Returns a token. */
export async function logIn(
  address: string,
  { user, password }: { readonly user: string; readonly password: string },
): Promise<string> {
  const headers = { authorization: basic(`${user}:${password}`) };
  const { status, text } = await sendHttp(address, '/v1/login', { method: 'POST', headers });
  if (status !== 200) throw new Error(`the login of ${user} failed: ${text}`);
  return JSON.parse(text).token;
}
