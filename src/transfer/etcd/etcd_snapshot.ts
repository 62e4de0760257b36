/**
 * Reads a snapshot of etcd 3.4 to 3.7. Those releases differ only in entries that an import does not need.
 *
 *     bucket key        revision:u64 '_' sub:u64 ['t']  ->  mvccpb.KeyValue       big-endian; 't': a delete
 *     bucket meta       scheduledCompactRev, finishedCompactRev -> as above;  storageVersion -> "3.6.0"
 *     bucket lease      id  ->  leasepb.Lease
 *     bucket auth       authEnabled -> 0 or 1
 *     buckets authUsers, authRoles     name  ->  authpb.User, authpb.Role
 *
 * Invariant: memory grows with the number of leases and users, but not with the keys or their history.
 */
import { createHash } from 'node:crypto';
import { Permission } from '../../api/etcd/messages/auth.ts';
import { KeyValue } from '../../api/etcd/messages/kv.ts';
import {
  bigInt64,
  bytes,
  int64,
  type MessageType,
  message,
  messageType,
  repeated,
  string,
} from '../../api/etcd/protobuf/message_type.ts';
import { grantOf } from '../../api/etcd/services/auth_methods.ts';
import { KvError, messageOf } from '../../foundation/errors.ts';
import { compareKeys } from '../../foundation/record.ts';
import { MAX_LEASE_TTL_MS } from '../../kv/leases.ts';
import { type AuthChange, type Grant, ROOT } from '../../kv/model/auth_types.ts';
import {
  comparePositions,
  type ImportedChange,
  type ImportSource,
  type ImportStep,
  type Position,
  START,
} from '../../kv/model/import_types.ts';
import { isBcryptHash, MAX_BCRYPT_COST } from '../../security/bcrypt.ts';
import { MAX_IMPORTED_REVISION } from '../../wire/commands/import_codec.ts';
import { type BoltEntry, BoltFile, type ReadableFile } from './bolt_file.ts';
import { changeOf, changeSteps, leaseSteps, leaseTtlMs } from './change_steps.ts';

const Lease = messageType('leasepb.Lease', { ID: bigInt64(1), TTL: int64(2) });
const User = messageType('authpb.User', { name: string(1), password: bytes(2), roles: repeated(string(3)) });
const Role = messageType('authpb.Role', {
  name: string(1),
  keyPermission: repeated(message(2, () => Permission)),
});

const BUCKETS = ['key', 'meta', 'lease', 'auth', 'authUsers', 'authRoles'];
const KNOWN_STORAGE_VERSION = /^(3\.[4-7]\.\d+)?$/;
const POSITION_BYTES = 17;
const MAX_SUB = 2 ** 30;

export interface EtcdSnapshot {
  readonly source: Omit<ImportSource, 'clusterId'>;
  readonly accounts: readonly AuthChange[];
  readonly userCount: number;
  readonly leaseTtlsMs: Map<bigint, number>;
  readonly digest: Uint8Array;
  /** Reads the changes from a revision on. The file must still be open. */
  changeSteps(run: number, fromRevision: number): AsyncIterable<ImportStep>;
}

/** @throws KvError CORRUPT, UNSUPPORTED_VERSION, UNSUPPORTED */
export async function readEtcdSnapshot(file: ReadableFile): Promise<EtcdSnapshot> {
  const bolt = await BoltFile.open(file, BUCKETS);
  if (!bolt.has('key') || !bolt.has('meta')) throw bolt.damaged('the bbolt database has no bucket of keys');
  const meta = await valuesByName(bolt, 'meta');
  const storageVersion = meta.get('storageVersion')?.toString() ?? '';
  if (!KNOWN_STORAGE_VERSION.test(storageVersion))
    throw new KvError(
      'UNSUPPORTED_VERSION',
      `${file.path} has the format of etcd ${JSON.stringify(storageVersion)}; supported: 3.4 to 3.7`,
    );
  const [scheduled = 0, settledRevision = 0] = ['scheduledCompactRev', 'finishedCompactRev'].map((name) => {
    const value = meta.get(name);
    return value && positionOf(bolt, value).revision;
  });
  const compactRevision = Math.max(scheduled, settledRevision);
  const revision = Math.max(1, compactRevision, await newestRevision(bolt));
  const leaseTtlsMs = new Map<bigint, number>();
  for await (const { ID, TTL } of messagesOf(bolt, 'lease', Lease))
    if (ID !== 0n) leaseTtlsMs.set(ID, leaseTtlMs(TTL));
  const enablesAuth = (await valuesByName(bolt, 'auth')).get('authEnabled')?.[0] === 1;
  const accounts = await readAccounts(bolt);
  const to = { revision: revision + 1, sub: 0 };
  return {
    source: { revision, compactRevision, settledRevision, enablesAuth },
    accounts,
    userCount: accounts.filter(({ type }) => type === 'userAdd').length,
    leaseTtlsMs,
    digest: bolt.digest,
    changeSteps: (run, fromRevision) => {
      const range = { from: { revision: fromRevision, sub: 0 }, to };
      return changeSteps(run, range, readChanges(bolt, range, leaseTtlsMs));
    },
  };
}

/** Returns all steps of an import. They depend only on the file, so every member builds the same store. */
export async function* wholeImport(snapshot: EtcdSnapshot): AsyncGenerator<ImportStep, void, void> {
  const { source, accounts, digest } = snapshot;
  const run = 1;
  yield { step: 'begin', run, source: { ...source, clusterId: 0n }, accounts };
  yield* snapshot.changeSteps(run, START.revision);
  yield* leaseSteps(run, snapshot.leaseTtlsMs);
  // The salts of the passwords keep the secret from those who know only the file's checksum.
  const secret = createHash('sha256').update(digest);
  for (const change of accounts) if (change.type === 'userAdd') secret.update(change.passwordHash ?? '');
  yield { step: 'finish', run, secret: secret.digest() };
}

async function* readChanges(
  bolt: BoltFile,
  { from, to }: { readonly from: Position; readonly to: Position },
  leaseTtlsMs: ReadonlyMap<bigint, number>,
): AsyncGenerator<ImportedChange[], void, void> {
  let previous: Position = { revision: 1, sub: MAX_SUB };
  const convert = ({ key, value }: BoltEntry): ImportedChange[] => {
    const position = positionOf(bolt, key);
    if (comparePositions(previous, position) >= 0 || position.revision >= to.revision)
      throw bolt.damaged(`revision ${position.revision} is out of order`);
    previous = position;
    // `etcdutl snapshot restore --bump-revision` leaves an empty entry.
    if (position.revision < from.revision || value.length === 0) return [];
    const kv = decode(bolt, KeyValue, value);
    const { version, create_revision: created, mod_revision: modified } = kv;
    const isDelete = key.length > POSITION_BYTES;
    const isPut = modified === position.revision && created > 0 && created <= modified && version > 0;
    if (kv.key.length === 0 || (isDelete ? version !== 0 : !isPut || version > MAX_IMPORTED_REVISION))
      throw bolt.damaged(`the entry of revision ${position.revision} contradicts itself`);
    // etcd never expires a key whose lease it lacks.
    return [changeOf(position, kv, leaseTtlsMs.get(kv.lease) ?? MAX_LEASE_TTL_MS)];
  };
  for await (const entries of bolt.leaves('key')) yield entries.flatMap(convert);
}

async function newestRevision(bolt: BoltFile): Promise<number> {
  for await (const entries of bolt.leaves('key', true)) {
    const last = entries.at(-1);
    if (last !== undefined) return positionOf(bolt, last.key).revision;
  }
  return 0;
}

function positionOf(bolt: BoltFile, key: Buffer): Position {
  const mark = key.toString('latin1', POSITION_BYTES);
  if (key.length >= POSITION_BYTES && (mark === '' || mark === 't')) {
    const [revision, sub] = [Number(key.readBigUInt64BE(0)), Number(key.readBigUInt64BE(9))];
    if (revision < MAX_IMPORTED_REVISION && sub <= MAX_SUB) return { revision, sub };
  }
  throw bolt.damaged(`${key.toString('hex', 0, POSITION_BYTES + 1)} is not a revision`);
}

async function readAccounts(bolt: BoltFile): Promise<AuthChange[]> {
  const changes: AuthChange[] = [];
  const roles = new Set([ROOT]);
  for await (const { name: role, keyPermission } of messagesOf(bolt, 'authRoles', Role)) {
    roles.add(role);
    changes.push({ type: 'roleAdd', role });
    const grants = new Map<string, Grant>();
    for (const permission of keyPermission) {
      const grant = grantOf(permission);
      if (grant === undefined) throw bolt.damaged(`the role ${JSON.stringify(role)} has an unknown right`);
      // etcd 3.4 stores empty ranges, which allow nothing, and can store one range with two kinds of right.
      if (grant.end !== undefined && compareKeys(grant.key, grant.end) >= 0) continue;
      const range = `${grant.key} ${grant.end}`;
      const isMixed = (grants.get(range) ?? grant).kind !== grant.kind;
      grants.set(range, isMixed ? { ...grant, kind: 'readwrite' } : grant);
    }
    for (const grant of grants.values()) changes.push({ type: 'roleGrant', role, grant });
  }
  for await (const { name: user, password, roles: granted } of messagesOf(bolt, 'authUsers', User)) {
    if (password.length > 0 && !isBcryptHash(password))
      throw new KvError(
        'UNSUPPORTED',
        `the password of the user ${JSON.stringify(user)} is not a bcrypt hash of cost ${MAX_BCRYPT_COST} or less: lower etcd's --bcrypt-cost and set the password again`,
      );
    changes.push({ type: 'userAdd', user, passwordHash: password.length > 0 ? password : undefined });
    for (const role of granted) if (roles.has(role)) changes.push({ type: 'userGrantRole', user, role });
  }
  return changes;
}

async function valuesByName(bolt: BoltFile, bucket: string): Promise<Map<string, Buffer>> {
  const values = new Map<string, Buffer>();
  for await (const entries of bolt.leaves(bucket))
    for (const { key, value } of entries) values.set(key.toString(), value);
  return values;
}

async function* messagesOf<T extends object>(
  bolt: BoltFile,
  bucket: string,
  type: MessageType<T>,
): AsyncGenerator<T, void, void> {
  for await (const entries of bolt.leaves(bucket))
    yield* entries.map(({ value }) => decode(bolt, type, value));
}

function decode<T extends object>(bolt: BoltFile, type: MessageType<T>, value: Buffer): T {
  try {
    return type.decode(value);
  } catch (error) {
    throw bolt.damaged(`${type.name}: ${messageOf(error)}`);
  }
}
