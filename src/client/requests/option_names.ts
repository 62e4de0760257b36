/** The valid option names of every public call, checked by known_options.ts. Add each new option here. */
import { BOUNDS } from './key_range.ts';
import { KnownOptions } from './known_options.ts';

const CALL = ['signal', 'timeoutMs'];
const READ = [...CALL, 'level', 'revision', 'atTimeMs'];
const VIEW = [
  ...['limit', 'sortTarget', 'sortOrder', 'keysOnly', 'withTotal', 'counted', 'countOnly'],
  ...['minModRevision', 'maxModRevision', 'minCreateRevision', 'maxCreateRevision'],
];

export const CALL_OPTIONS = new KnownOptions('this call', CALL);
export const GET_OPTIONS = new KnownOptions('get', READ);
export const PUT_OPTIONS = new KnownOptions('put', ['ttlMs', 'lease', ...CALL]);
export const INCREMENT_OPTIONS = new KnownOptions('increment', ['by', 'ttlMs', ...CALL]);
export const TOUCH_OPTIONS = new KnownOptions('touch', ['ttlMs', ...CALL]);
export const DELETE_RANGE_OPTIONS = new KnownOptions('deleteRange', [...BOUNDS, ...CALL]);
export const SCAN_OPTIONS = new KnownOptions('scan', [...BOUNDS, 'reverse', 'limit', 'keysOnly', ...READ]);
export const RANGE_OPTIONS = new KnownOptions('range', ['key', ...BOUNDS, ...VIEW, ...READ]);
export const WATCH_OPTIONS = new KnownOptions('watch', ['key', ...BOUNDS, 'fromRevision', 'prevKv', ...CALL]);
export const TXN_REQUEST = new KnownOptions('txn', ['compare', 'then', 'else', 'type']);
export const COMPARE = new KnownOptions('a comparison', [
  ...[
    'key',
    'end',
    'prefix',
    'value',
    'version',
    'modRevision',
    'createRevision',
    'lease',
    'exists',
    'op',
    'is',
  ],
]);

/** The valid fields of each operation type. */
export const OPERATIONS: Readonly<Record<string, KnownOptions>> = {
  put: new KnownOptions('the operation put', [
    ...['type', 'key', 'value', 'ttlMs', 'lease', 'ignoreValue', 'ignoreLease', 'prevKv'],
  ]),
  delete: new KnownOptions('the operation delete', ['type', 'key', 'prevKv']),
  deleteRange: new KnownOptions('the operation deleteRange', ['type', ...BOUNDS, 'prevKv']),
  get: new KnownOptions('the operation get', ['type', 'key', 'revision']),
  touch: new KnownOptions('the operation touch', ['type', 'key', 'ttlMs']),
  range: new KnownOptions('the operation range', ['type', 'key', ...BOUNDS, ...VIEW, 'revision']),
};
export const OPEN_OPTIONS = new KnownOptions('open', [
  'path',
  'memory',
  'config',
  'readers',
  'logger',
  'keys',
  'tracer',
]);
export const NATS_OPTIONS = new KnownOptions('connect({ nats })', [
  ...['servers', 'cluster', 'user', 'password', 'token', 'nkeyFile', 'credentialsFile'],
  ...['passwordFile', 'tokenFile', 'tlsCaFile', 'tlsCertFile', 'tlsKeyFile'],
]);
export const TLS_OPTIONS = new KnownOptions('connect({ tls })', [
  ...['ca', 'cert', 'key', 'caFile', 'certFile', 'keyFile', 'serverName'],
]);
export const CONNECT_OPTIONS = new KnownOptions('connect', [
  'endpoints',
  'nats',
  'tls',
  'timeoutMs',
  'name',
  'user',
  'password',
  'token',
  'codec',
  'keys',
  'tracer',
]);
