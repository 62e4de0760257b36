/**
 * Moves what connect-redis and @keyv/redis have written to the keys that Kvorum's adapters read.
 *
 *     PREFIX id                 ->  ['session', id]
 *     namespace '::' key        ->  ['keyv', namespace, key]
 *     namespace ':' rest        ->  ['keyv', namespace, namespace ':' rest]     before @keyv/redis 4
 *
 * Invariant: only a value of the library's form is moved, because other keys may have the same prefix.
 */

import { encodeTuple } from '../../client/requests/tuples.ts';
import { tryDecodeUtf8 } from '../../foundation/encoding/byte_views.ts';
import { tryParseJson } from '../../foundation/encoding/stored_json.ts';
import { isObject } from '../../foundation/is_object.ts';
import { counted } from '../../foundation/wording/counted.ts';
import { listed, quoted } from '../record_parser.ts';
import type { TransferRecord } from '../records.ts';

export interface AdapterOptions {
  /** What precedes the id in the keys of sessions. */
  readonly sessionPrefix: string | undefined;
  readonly keyvNamespaces: readonly string[];
}

export const SESSION_PREFIX = 'sess:';
/** connect-redis and kvorum/session both keep a session without an expiry for a day. */
const SESSION_MS = 86_400_000;
const MAX_NAMED = 5;

const isSession = (value: Buffer): boolean => {
  const session = value.includes('"cookie"') ? tryParseJson(value) : undefined;
  return isObject(session) && isObject(session['cookie']);
};
const isKeyvEntry = (value: Buffer): boolean => value.toString('latin1', 0, 9) === '{"value":';

export class AdapterKeys {
  readonly #options: AdapterOptions;
  #sessions = 0;
  readonly #entries: Map<string, number>;
  /** The prefixes and namespaces of what looks like the libraries' and was not asked for. */
  readonly #unmoved = { sessions: new Set<string>(), keyv: new Set<string>() };

  constructor(options: AdapterOptions) {
    this.#options = options;
    this.#entries = new Map(options.keyvNamespaces.map((namespace) => [namespace, 0]));
  }

  placed(key: Buffer, value: Buffer, expiresAtMs: number | undefined): TransferRecord {
    const text = value[0] === 0x7b || this.#entries.size > 0 ? tryDecodeUtf8(key) : undefined;
    if (text === undefined) return { key, value, expiresAtMs };
    const { sessionPrefix, keyvNamespaces } = this.#options;
    const { sessions, keyv } = this.#unmoved;
    // No id begins with a colon, which would be a forgotten end of the prefix.
    const hasPrefix =
      sessionPrefix !== undefined && text.startsWith(sessionPrefix) && text[sessionPrefix.length] !== ':';
    if (hasPrefix && isSession(value)) {
      this.#sessions++;
      const session = { key: encodeTuple(['session', text.slice(sessionPrefix.length)]), value };
      return expiresAtMs === undefined ? { ...session, ttlMs: SESSION_MS } : { ...session, expiresAtMs };
    }
    // A compressed or otherwise serialized entry is known only by its separator.
    const namespace =
      keyvNamespaces.find((one) => text.startsWith(`${one}::`)) ??
      keyvNamespaces.find((one) => text.startsWith(`${one}:`) && isKeyvEntry(value));
    if (namespace !== undefined) {
      this.#entries.set(namespace, this.#entries.get(namespace)! + 1);
      const own = text.startsWith(`${namespace}::`) ? text.slice(namespace.length + 2) : text;
      return { key: encodeTuple(['keyv', namespace, own]), value, expiresAtMs };
    }
    if (isKeyvEntry(value)) {
      const found = /^(.+?)::/s.exec(text)?.[1];
      if (found !== undefined && keyv.size < MAX_NAMED) keyv.add(found);
    } else {
      const prefix = text.slice(0, text.lastIndexOf(':') + 1);
      if (sessions.size < MAX_NAMED && !sessions.has(prefix) && isSession(value)) sessions.add(prefix);
    }
    return { key, value, expiresAtMs };
  }

  get notes(): string[] {
    const { sessionPrefix } = this.#options;
    const [sessions, keyv] = [[...this.#unmoved.sessions], [...this.#unmoved.keyv]];
    return [
      sessionPrefix !== undefined &&
        `found ${counted(this.#sessions, 'sessions')} with the prefix ${quoted(sessionPrefix)}, for kvorum/session`,
      ...Array.from(
        this.#entries,
        ([name, count]) =>
          `found ${counted(count, 'entries')} of the namespace ${quoted(name)}, for kvorum/keyv`,
      ),
      sessions.length > 0 &&
        `warning: kvorum/session does not see the sessions with the prefix ${listed(sessions)}: import again with --redis-sessions PREFIX`,
      keyv.length > 0 &&
        `warning: kvorum/keyv does not see the entries of the namespace ${listed(keyv)}: import again with --redis-keyv NAMESPACE`,
    ].filter((line) => line !== false);
  }
}
