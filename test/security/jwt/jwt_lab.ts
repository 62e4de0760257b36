/** JWT fixtures: keys, tokens, key files in a test directory, and a mock issuer on loopback. */
import { generateKeyPairSync, type KeyObject } from 'node:crypto';
import { writeFileSync } from 'node:fs';
import { createServer, type Server } from 'node:http';
import type { AddressInfo } from 'node:net';
import { exportJWK, type JWK, type JWTPayload, SignJWT } from 'jose';

export interface KeyPair {
  readonly privateKey: KeyObject;
  readonly publicKey: KeyObject;
}

export const ecKeys = (namedCurve = 'P-256'): KeyPair => generateKeyPairSync('ec', { namedCurve });

export const publicPem = ({ publicKey }: KeyPair): string =>
  publicKey.export({ type: 'spki', format: 'pem' }).toString();
export const privatePem = ({ privateKey }: KeyPair): string =>
  privateKey.export({ type: 'pkcs8', format: 'pem' }).toString();

/** Writes a file that only its owner can read, and returns its path. */
export function writePrivateFile(directory: string, name: string, text: string): string {
  const path = `${directory}/${name}`;
  writeFileSync(path, text, { mode: 0o600 });
  return path;
}

export function signedJwt(
  claims: JWTPayload,
  { privateKey }: { readonly privateKey: KeyObject | Uint8Array },
  header: { readonly alg?: string; readonly kid?: string } = {},
): Promise<string> {
  return new SignJWT(claims).setProtectedHeader({ alg: 'ES256', ...header }).sign(privateKey);
}

/** Returns a token with `alg: none` and no signature. */
export function unsignedJwt(claims: JWTPayload): string {
  const part = (value: object): string => Buffer.from(JSON.stringify(value)).toString('base64url');
  return `${part({ alg: 'none' })}.${part(claims)}.`;
}

export async function keySet(keys: Readonly<Record<string, KeyPair>>): Promise<{ keys: JWK[] }> {
  const jwks = Object.entries(keys).map(async ([kid, { publicKey }]) => ({
    ...(await exportJWK(publicKey)),
    kid,
  }));
  return { keys: await Promise.all(jwks) };
}

/** A mock identity provider that serves its JWKS over HTTP on loopback. */
export class Issuer {
  keys: object = { keys: [] };
  fetchCount = 0;
  #server: Server | undefined;
  #port = 0;

  get url(): string {
    return `http://127.0.0.1:${this.#port}/jwks.json`;
  }

  /** Starts listening. A restart reuses the previous port. */
  async start(): Promise<void> {
    const server = createServer((_request, response) => {
      this.fetchCount++;
      response.setHeader('connection', 'close').end(JSON.stringify(this.keys));
    });
    await new Promise<void>((resolve) => server.listen(this.#port, '127.0.0.1', resolve));
    this.#port = (server.address() as AddressInfo).port;
    this.#server = server;
  }

  async stop(): Promise<void> {
    const server = this.#server;
    this.#server = undefined;
    server?.closeAllConnections();
    await new Promise<void>((resolve) => (server === undefined ? resolve() : server.close(() => resolve())));
  }
}
