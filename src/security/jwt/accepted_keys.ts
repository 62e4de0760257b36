/**
 * The keys that verify tokens now. Connections and watches keep the identity of a token that was verified
 * long ago, and ask here whether its key is still among them.
 */
import { createHash, type KeyObject } from 'node:crypto';

/** A public key, or an HMAC secret. */
export type Key = KeyObject | Uint8Array;

export class AcceptedKeys {
  #fingerprints: ReadonlySet<string> = new Set();

  replace(keys: readonly Key[]): void {
    this.#fingerprints = new Set(keys.map(fingerprintOf));
  }

  /** Returns a cheap check of whether `key` is no longer accepted. */
  withdrawalCheck(key: Key): () => boolean {
    const fingerprint = fingerprintOf(key);
    return () => !this.#fingerprints.has(fingerprint);
  }
}

function fingerprintOf(key: Key): string {
  // A JWK has one form for a key. DER has two for a point on a curve.
  const bytes = key instanceof Uint8Array ? key : JSON.stringify(key.export({ format: 'jwk' }));
  return createHash('sha256').update(bytes).digest('base64');
}
