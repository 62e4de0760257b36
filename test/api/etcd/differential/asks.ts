/**
 * Requests of the etcd differential test, as plain data that prints as JSON and works for either server.
 *
 * Strings represent bytes, and numbers represent ids. Values that legitimately differ between servers are
 * written relative to the run and translated by `Mapping`:
 * - Positive revisions count from three below the run's start revision, so 1 and 2 are already compacted.
 * - Leases with server-chosen ids are -1000, -1001, ... in grant order.
 * - Cluster and member ids, terms, tokens, names, addresses, sizes and hashes are only checked for presence.
 */
import type {
  AnyMessageType,
  FieldKind,
  GenericMessage,
} from '../../../../src/api/etcd/protobuf/message_type.ts';
import { isZero } from '../../../../src/api/etcd/protobuf/message_type.ts';

export type Plain = string | number | boolean | readonly Plain[] | { readonly [name: string]: Plain };

export interface ApiRequest {
  /** Service and method: `KV/Range`. */
  readonly call: string;
  /** Field values by name. Omitted fields take their defaults. */
  readonly message: { readonly [name: string]: Plain };
  /**
   * The user whose token is sent, if any. `stranger` sends a token that was never issued. `ann-before` sends
   * ann's previous token.
   */
  readonly as?: string;
  /** Sends the request through the JSON gateway, with unquoted numbers and an unknown field. */
  readonly json?: boolean;
  /** If true, the request requires the server to have a leader. */
  readonly needsLeader?: boolean | undefined;
}

/** A server's response: a message or an error status. */
export type ApiResponse = { readonly message: Plain } | { readonly code: number; readonly text: string };

const REVISION_FIELDS = new Set([
  ...['revision', 'create_revision', 'mod_revision', 'start_revision', 'compact_revision'],
  ...['min_mod_revision', 'max_mod_revision', 'min_create_revision', 'max_create_revision'],
]);
/** Fields that hold a lease id, in addition to `ID` in lease messages. */
const LEASE_FIELDS = new Set(['lease']);
const PRESENCE_ONLY_FIELDS = new Set(['cluster_id', 'member_id', 'raft_term', 'token']);
/** Fields that are only checked for presence, per message type. */
const PRESENCE_ONLY_BY_TYPE: Readonly<Record<string, ReadonlySet<string>>> = {
  'etcdserverpb.Member': new Set(['ID', 'name', 'peerURLs', 'clientURLs']),
  'etcdserverpb.StatusResponse': new Set([
    ...['version', 'dbSize', 'leader', 'raftIndex', 'raftTerm', 'raftAppliedIndex', 'dbSizeInUse'],
  ]),
  'etcdserverpb.AuthStatusResponse': new Set(['authRevision']),
  'etcdserverpb.HashResponse': new Set(['hash']),
  'etcdserverpb.HashKVResponse': new Set(['hash']),
};
/** Responses in which etcd omits the header or its revision. */
const WITHOUT_HEADER = new Set(
  ['Alarm', 'Defragment', 'MemberList'].map((name) => `etcdserverpb.${name}Response`),
);
const REVISIONS_BELOW_START = 3;
/** With this start revision, the mapping leaves revisions unchanged. */
export const UNSHIFTED_START_REVISION = REVISIONS_BELOW_START;
const FIRST_LEASE_PLACEHOLDER = -1000;
const NO_SUCH_LEASE = 999_999n;
/** Maximum time allowed between a lease grant and a query of its remaining TTL. */
const TTL_TOLERANCE_SECONDS = 120;

/** Translates between one server's revisions and lease ids and their run-relative forms. */
export class Mapping {
  readonly #start: number;
  readonly #leases: bigint[] = [];

  /** @param start the revision at which the run begins */
  constructor(start: number) {
    this.#start = start;
  }

  /** Registers a server-chosen lease id and returns its placeholder. */
  registerLease(id: bigint): number {
    this.#leases.push(id);
    return FIRST_LEASE_PLACEHOLDER - this.#leases.length + 1;
  }

  revisionOf(shown: number): number {
    return shown > 0 ? shown + this.#start - REVISIONS_BELOW_START : shown;
  }

  normalizeRevision(revision: number): number {
    return revision > 0 ? revision - this.#start + REVISIONS_BELOW_START : revision;
  }

  leaseOf(shown: number): bigint {
    return shown > FIRST_LEASE_PLACEHOLDER
      ? BigInt(shown)
      : (this.#leases[FIRST_LEASE_PLACEHOLDER - shown] ?? NO_SUCH_LEASE);
  }

  normalizeLease(id: bigint): number {
    const index = this.#leases.indexOf(id);
    return index < 0 ? Number(id) : FIRST_LEASE_PLACEHOLDER - index;
  }
}

/** Converts plain data to a protobuf message. */
export function messageOf(type: AnyMessageType, plain: Plain, mapping: Mapping): GenericMessage {
  if (typeof plain !== 'object' || Array.isArray(plain)) throw new TypeError(`${type.name}: no message`);
  const message: GenericMessage = { ...type.defaults };
  for (const [name, value] of Object.entries(plain)) {
    const field = type.fields.find((one) => one.name === name);
    if (field === undefined) throw new TypeError(`${type.name} has no ${name}`);
    const one = (item: Plain): unknown =>
      field.message === undefined
        ? scalarOf(type, name, field.kind, item, mapping)
        : messageOf(field.message(), item, mapping);
    message[name] = field.repeated ? (value as readonly Plain[]).map(one) : one(value);
  }
  return message;
}

function scalarOf(
  type: AnyMessageType,
  name: string,
  kind: FieldKind,
  value: Plain,
  mapping: Mapping,
): unknown {
  if (kind === 'bytes') return Buffer.from(String(value), 'utf8');
  if (typeof value !== 'number') return value;
  if (REVISION_FIELDS.has(name)) return mapping.revisionOf(value);
  if (isLeaseField(type, name)) return mapping.leaseOf(value);
  return kind === 'bigInt64' || kind === 'bigUint64' ? BigInt(value) : value;
}

function isLeaseField(type: AnyMessageType, name: string): boolean {
  return LEASE_FIELDS.has(name) || (name === 'ID' && type.name.startsWith('etcdserverpb.Lease'));
}

/** Converts a protobuf message to plain data, omitting default values. */
export function plainOf(type: AnyMessageType, message: GenericMessage, mapping: Mapping): Plain {
  const shown: Record<string, Plain> = {};
  for (const { name, repeated, message: inner } of type.fields) {
    const value = message[name];
    if (value === undefined || isZero(value)) continue;
    if (name === 'header' && WITHOUT_HEADER.has(type.name)) continue;
    const one = (item: unknown): Plain =>
      inner === undefined
        ? normalizeScalar(type, name, item, mapping)
        : plainOf(inner(), item as GenericMessage, mapping);
    if (!repeated) shown[name] = one(value);
    else if (Array.isArray(value) && value.length > 0) {
      const list = value.map(one);
      shown[name] = unordered(type, name) ? sorted(list) : list;
    }
  }
  // The servers are queried at different times, so their remaining TTLs may differ.
  const { TTL, grantedTTL } = shown;
  if (typeof TTL === 'number' && typeof grantedTTL === 'number' && TTL > grantedTTL - TTL_TOLERANCE_SECONDS) {
    shown['TTL'] = TTL <= grantedTTL ? 'some of it' : `more than granted: ${TTL}`;
  }
  return shown;
}

/** Returns true for lists that etcd returns in arbitrary order. */
function unordered(type: AnyMessageType, name: string): boolean {
  return (
    (type.name === 'etcdserverpb.LeaseTimeToLiveResponse' && name === 'keys') ||
    (type.name === 'etcdserverpb.LeaseLeasesResponse' && name === 'leases') ||
    (type.name === 'etcdserverpb.AlarmResponse' && name === 'alarms') ||
    // Permissions on ranges with the same start key have no fixed order.
    (type.name === 'etcdserverpb.AuthRoleGetResponse' && name === 'perm')
  );
}

const sorted = (list: readonly Plain[]): Plain[] =>
  [...list].sort((a, b) => (JSON.stringify(a) < JSON.stringify(b) ? -1 : 1));

function normalizeScalar(type: AnyMessageType, name: string, value: unknown, mapping: Mapping): Plain {
  if (PRESENCE_ONLY_FIELDS.has(name) || PRESENCE_ONLY_BY_TYPE[type.name]?.has(name) === true)
    return 'present';
  if (value instanceof Uint8Array) return Buffer.from(value).toString('latin1');
  if (typeof value === 'bigint')
    return isLeaseField(type, name) ? mapping.normalizeLease(value) : Number(value);
  if (typeof value === 'number') return REVISION_FIELDS.has(name) ? mapping.normalizeRevision(value) : value;
  if (typeof value === 'string' || typeof value === 'boolean') return value;
  throw new TypeError(`${type.name}.${name}: ${typeof value}`);
}
