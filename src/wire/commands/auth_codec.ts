/**
 * Binary encoding of auth changes and of the auth state: users, roles and permissions.
 *
 *     change    := subKind:u8 body
 *       1 enable              secret:32 bytes
 *       2 disable             -
 *       3 userAdd             user:string hash             4 userDelete          user:string
 *       5 userChangePassword  user:string hash
 *       6 userGrantRole       user:string role:string      7 userRevokeRole      user:string role:string
 *       8 roleAdd             role:string                  9 roleDelete          role:string
 *       10 roleGrant          role:string grant           11 roleRevoke          role:string keys
 *       12 rotate             secret:32 bytes
 *     hash      := byteString                              empty: no password
 *     keys      := 0 key:byteString | 1 key:byteString end:byteString
 *     grant     := kind:u8(0 read, 1 write, 2 readwrite) keys
 *     authState := enabled:u8 revision:varint lastGeneration:varint secret:byteString
 *                  count*user count*role count*session
 *     user      := name:string hash generation:varint count*role:string
 *     role      := name:string count*grant
 *     session   := session:varint user:string
 *
 * Invariants:
 * - The state encoding is canonical: lists are sorted and have no duplicates.
 * - Decoding rejects states that no store can produce, and checks counts against the remaining input before
 *   allocating.
 * - `decodeAuthState` returns views into its input.
 */

import { compareKeys } from '../../foundation/record.ts';
import type {
  AuthChange,
  AuthState,
  Grant,
  PermissionKind,
  RoleState,
  UserState,
} from '../../kv/model/auth_types.ts';
import { MAX_HASH_BYTES, MAX_NAME_BYTES, SECRET_BYTES } from '../../kv/model/auth_types.ts';
import { ByteReader, ByteWriter, malformed } from '../bytes/varint.ts';

const CHANGES = [
  'enable',
  'disable',
  'userAdd',
  'userDelete',
  'userChangePassword',
  'userGrantRole',
  'userRevokeRole',
  'roleAdd',
  'roleDelete',
  'roleGrant',
  'roleRevoke',
  'rotate',
] as const satisfies readonly AuthChange['type'][];
const KINDS: readonly PermissionKind[] = ['read', 'write', 'readwrite'];
const MIN_USER_BYTES = 5;
const MIN_ROLE_BYTES = 3;
const MIN_GRANT_BYTES = 3;
const MIN_SESSION_BYTES = 2;
const EMPTY_BYTES = new Uint8Array(0);

export function writeAuthChange(writer: ByteWriter, change: AuthChange): void {
  writer.u8(CHANGES.indexOf(change.type) + 1);
  switch (change.type) {
    case 'enable':
    case 'rotate':
      writer.byteString(change.secret);
      return;
    case 'disable':
      return;
    case 'userAdd':
    case 'userChangePassword':
      writer.string(change.user).byteString(change.passwordHash ?? EMPTY_BYTES);
      return;
    case 'userDelete':
      writer.string(change.user);
      return;
    case 'userGrantRole':
    case 'userRevokeRole':
      writer.string(change.user).string(change.role);
      return;
    case 'roleAdd':
    case 'roleDelete':
      writer.string(change.role);
      return;
    case 'roleGrant':
      writer.string(change.role);
      writeGrant(writer, change.grant);
      return;
    case 'roleRevoke':
      writer.string(change.role);
      writeKeys(writer, change.key, change.end);
  }
}

/**
 * The returned keys, hashes and secret are views into the input.
 * @throws KvError PROTOCOL
 */
export function readAuthChange(reader: ByteReader): AuthChange {
  const number = reader.u8();
  const type = CHANGES[number - 1];
  switch (type) {
    case 'enable':
    case 'rotate':
      return { type, secret: reader.byteString() };
    case 'disable':
      return { type };
    case 'userAdd':
    case 'userChangePassword':
      return { type, user: reader.string(), passwordHash: readHash(reader) };
    case 'userDelete':
      return { type, user: reader.string() };
    case 'userGrantRole':
    case 'userRevokeRole':
      return { type, user: reader.string(), role: reader.string() };
    case 'roleAdd':
    case 'roleDelete':
      return { type, role: reader.string() };
    case 'roleGrant':
      return { type, role: reader.string(), grant: readGrant(reader) };
    case 'roleRevoke':
      return { type, role: reader.string(), ...readKeys(reader) };
    default:
      throw malformed(`unknown auth change kind ${number}`);
  }
}

/** Returns an empty array if the store never had an auth change. */
export function encodeAuthState(state: AuthState | undefined): Uint8Array {
  if (state === undefined) return EMPTY_BYTES;
  const writer = new ByteWriter(256);
  writer.bool(state.enabled).varint(state.revision).varint(state.lastGeneration).byteString(state.secret);
  writer.varint(state.users.length);
  for (const { name, passwordHash, generation, roles } of state.users) {
    writer.string(name).byteString(passwordHash ?? EMPTY_BYTES);
    writer.varint(generation).varint(roles.length);
    for (const role of roles) writer.string(role);
  }
  writer.varint(state.roles.length);
  for (const { name, grants } of state.roles) {
    writer.string(name).varint(grants.length);
    for (const grant of grants) writeGrant(writer, grant);
  }
  writer.varint(state.sessions.length);
  for (const { session, user } of state.sessions) writer.varint(session).string(user);
  return writer.finish();
}

/** @throws KvError PROTOCOL */
export function decodeAuthState(bytes: Uint8Array): AuthState {
  const reader = new ByteReader(bytes);
  const enabled = reader.bool();
  const revision = reader.varint();
  if (revision < 1) throw malformed('invalid auth revision 0');
  const lastGeneration = reader.varint();
  const secret = reader.byteString();
  if (secret.length !== SECRET_BYTES && (enabled || secret.length > 0))
    throw malformed(`invalid auth secret length: ${secret.length} bytes, expected ${SECRET_BYTES}`);
  const users = readSortedByName(reader, MIN_USER_BYTES, (one) => readUser(one, lastGeneration));
  const roles = readSortedByName(reader, MIN_ROLE_BYTES, readRole);
  const sessions: { session: number; user: string }[] = [];
  let previous = 0;
  for (let left = reader.count(MIN_SESSION_BYTES); left > 0; left--) {
    const session = reader.varint();
    if (session <= previous) throw malformed(`session ${session} out of order`);
    previous = session;
    sessions.push({ session, user: readName(reader) });
  }
  reader.expectEnd();
  return { enabled, revision, lastGeneration, secret, users, roles, sessions };
}

function readSortedByName<T extends { readonly name: string }>(
  reader: ByteReader,
  minBytes: number,
  read: (reader: ByteReader) => T,
): T[] {
  const items: T[] = [];
  let previous = '';
  for (let left = reader.count(minBytes); left > 0; left--) {
    const item = read(reader);
    if (item.name <= previous) throw malformed('user or role names out of order');
    previous = item.name;
    items.push(item);
  }
  return items;
}

function readUser(reader: ByteReader, lastGeneration: number): UserState {
  const name = readName(reader);
  const passwordHash = readHash(reader);
  if (passwordHash !== undefined && passwordHash.length > MAX_HASH_BYTES)
    throw malformed(`password hash exceeds ${MAX_HASH_BYTES} bytes`);
  const generation = reader.varintUpTo(lastGeneration, 'the generation');
  const roles: string[] = [];
  let previous = '';
  for (let left = reader.count(1); left > 0; left--) {
    const role = readName(reader);
    if (role <= previous) throw malformed('roles out of order');
    previous = role;
    roles.push(role);
  }
  return { name, passwordHash, generation, roles };
}

function readRole(reader: ByteReader): RoleState {
  const name = readName(reader);
  const grants: Grant[] = [];
  for (let left = reader.count(MIN_GRANT_BYTES); left > 0; left--) {
    const grant = readGrant(reader);
    const previous = grants.at(-1);
    if (previous !== undefined && !inOrder(previous, grant)) throw malformed('permissions out of order');
    grants.push(grant);
  }
  return { name, grants };
}

function inOrder(a: Grant, b: Grant): boolean {
  const order = compareKeys(a.key, b.key);
  return order < 0 || (order === 0 && compareKeys(a.end ?? EMPTY_BYTES, b.end ?? EMPTY_BYTES) < 0);
}

function readName(reader: ByteReader): string {
  const from = reader.offset;
  const name = reader.string();
  // Allow two bytes for the varint length prefix.
  if (name === '' || reader.offset - from > MAX_NAME_BYTES + 2)
    throw malformed(`user or role name is empty or exceeds ${MAX_NAME_BYTES} bytes`);
  return name;
}

function readHash(reader: ByteReader): Uint8Array | undefined {
  const hash = reader.byteString();
  return hash.length === 0 ? undefined : hash;
}

export function writeGrant(writer: ByteWriter, grant: Grant): void {
  writer.u8(KINDS.indexOf(grant.kind));
  writeKeys(writer, grant.key, grant.end);
}

/** The returned keys are views into the input. */
export function readGrant(reader: ByteReader): Grant {
  const number = reader.u8();
  const kind = KINDS[number];
  if (kind === undefined) throw malformed(`unknown permission kind ${number}`);
  return { kind, ...readKeys(reader) };
}

function writeKeys(writer: ByteWriter, key: Uint8Array, end: Uint8Array | undefined): void {
  writer.bool(end !== undefined).byteString(key);
  if (end !== undefined) writer.byteString(end);
}

function readKeys(reader: ByteReader): { key: Uint8Array; end: Uint8Array | undefined } {
  const hasEnd = reader.bool();
  const key = reader.byteString();
  return { key, end: hasEnd ? reader.byteString() : undefined };
}
