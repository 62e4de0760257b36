/**
 * The schema of all node settings, with their allowed values, defaults and descriptions.
 *
 * Invariant: every setting has a `describe` text. docs/reference/configuration.md and `kvorum config docs`
 * are generated from these.
 */
import * as z from 'zod';
import { isNatsName, isPeerAddress, parseAddress } from '../address.ts';
import { isError } from '../errors.ts';
import { PUBLIC_KEY_METHODS, parseTokenSetting } from './token_setting.ts';

const KIB = 1024;
const MIB = 1024 * KIB;
const GIB = 1024 * MIB;
const SECOND = 1_000;
const MINUTE = 60 * SECOND;
const HOUR = 60 * MINUTE;
const DAY = 24 * HOUR;

const integer = (from: number, to: number, description: string) =>
  z.number().int().min(from).max(to).describe(description);
const number = (from: number, to: number, defaultValue: number, description: string) =>
  integer(from, to, description).default(defaultValue);

/** The schema of a text setting that has no default. */
const optionalText = (effect: string) => z.string().min(1).describe(effect).optional();

/**
 * Marks secret settings in the schema. All code that displays settings honours the mark (config.ts).
 *
 * `value` redacts the whole setting. `credentials` redacts only the part before the `@` in its addresses.
 */
export type Secrecy = 'value' | 'credentials';

/** Returns the schema of a string setting whose whole value is secret. */
const secretText = (description: string) =>
  z
    .string()
    .min(1)
    .optional()
    .meta({ description, ...secret('value') });

/** Returns the secrecy mark to pass to a schema's `meta`. */
const secret = (secrecy: Secrecy): { readonly secrecy: Secrecy } => ({ secrecy });

/** Returns a setting's secrecy mark, or undefined if it is not secret. */
export function secrecyOf(schema: z.ZodType | undefined): Secrecy | undefined {
  const secrecy = schema?.meta()?.['secrecy'];
  return secrecy === 'value' || secrecy === 'credentials' ? secrecy : undefined;
}

const ADDRESS = /^(\[[0-9a-fA-F:.]+\]|[^\s:[\]]+):\d{1,5}$/;
const PORT_RANGE = 'the port must be 0 to 65535';
export const addressSchema = z
  .string()
  .regex(ADDRESS, 'must be HOST:PORT')
  .refine((value) => Number(value.slice(value.lastIndexOf(':') + 1)) <= 65535, PORT_RANGE);
const address = (description: string) => addressSchema.describe(description);
const addressOrNone = (description: string) =>
  z
    .string()
    .refine((value) => value === 'none' || addressSchema.safeParse(value).success, {
      error: ({ input }) => (ADDRESS.test(String(input)) ? PORT_RANGE : 'must be HOST:PORT, or none'),
    })
    .describe(description);

/**
 * These limits are checked by the receiving node and the leader, never when an entry is applied. No maximum
 * here may exceed the constants in kv/model/limits.ts.
 */
const limits = z.strictObject({
  maxKeyBytes: number(1, 64 * KIB, 64 * KIB, 'Longest key.'),
  maxValueBytes: number(1, 8 * MIB, 8 * MIB, 'Longest value.'),
  maxCommandBytes: number(
    KIB,
    64 * MIB,
    16 * MIB,
    'One encoded command: a batch or a transaction with all its operations. At least `maxValueBytes` + `maxKeyBytes` + 1 KiB.',
  ),
  maxTxnOperations: number(
    1,
    100_000,
    10_000,
    'Operations (or comparisons, if they are more) of a transaction, those of nested ones included.',
  ),
  maxTxnDepth: number(0, 32, 8, 'Transactions within transactions within ...'),
  maxDeleteRangeKeys: number(
    1,
    1_000_000,
    100_000,
    'Keys that one delete of a range may touch, and that a comparison, count, filter or sort over a range may look at within a transaction.',
  ),
  maxSessions: number(1, 1_000_000, 10_000, 'Client sessions that are kept for exactly-once retries.'),
  sessionIdleMs: number(SECOND, 30 * DAY, DAY, 'A session that wrote nothing for so long may be forgotten.'),
  maxSessionResults: number(1, 100_000, 4_096, 'Unacknowledged results that are kept for each session.'),
  maxUsers: number(1, 1_000_000, 10_000, 'Users.'),
  maxRoles: number(1, 1_000_000, 10_000, 'Roles.'),
  maxRolesPerUser: number(1, 10_000, 1_000, 'Roles of one user.'),
  maxGrantsPerRole: number(1, 100_000, 1_000, 'Ranges of keys that one role may name.'),
  maxAuthBytes: number(
    KIB,
    256 * MIB,
    8 * MIB,
    'Names, password hashes and keys of all users and roles together.',
  ),
  maxLeases: number(1, 10_000_000, 1_000_000, 'Leases.'),
  maxLeaseKeys: number(
    1,
    1_000_000,
    10_000,
    'Keys that may be attached to one lease: all of them go at one revision.',
  ),
  minLeaseTtlMs: number(
    1,
    HOUR,
    2 * SECOND,
    'A lease that asks for a shorter time to live gets this one: it has to outlast an election, in which nobody can renew it.',
  ),
});

const storage = z.strictObject({
  tree: z
    .enum(['tables', 'rocksdb'])
    .default('tables')
    .describe('What keeps the data on disk. `rocksdb` needs the optional package `level-rocksdb`.'),
  durability: z
    .enum(['fsync', 'os', 'relaxed'])
    .default('fsync')
    .describe(
      'When a write is acknowledged: `fsync` when it is on disk; `os` when the operating system has it (lost with the power, not with the process); `relaxed` up to `relaxedFlushMs` earlier.',
    ),
  relaxedFlushMs: number(
    1,
    60 * SECOND,
    50,
    'With `relaxed`: how long after the acknowledgement a write is handed to the operating system.',
  ),
  memtableSizeBytes: number(
    MIB,
    GIB,
    64 * MIB,
    'Memory for new writes; when it is full, it is flushed to disk.',
  ),
  maxFrozenMemtables: number(
    1,
    16,
    3,
    'Full memtables that may wait for their flush before writes are slowed.',
  ),
  segmentSizeBytes: number(64 * KIB, GIB, 64 * MIB, 'One file of the log.'),
  preallocateBytes: number(
    4 * KIB,
    256 * MIB,
    8 * MIB,
    'Space of the log that is written with zeros ahead of its use.',
  ),
  logCacheBytes: number(MIB, 4 * GIB, 32 * MIB, 'Recent log entries that are kept in memory for followers.'),
  checkpointLogBytes: number(
    MIB,
    16 * GIB,
    256 * MIB,
    'Memtables are flushed at the latest when the log has grown by this much since the last flush.',
  ),
  blockSizeBytes: number(
    KIB,
    64 * KIB,
    4 * KIB,
    'Tables: a block, the smallest thing that is read and cached. Larger ones need less memory for their index.',
  ),
  tableSizeBytes: number(MIB, GIB, 64 * MIB, 'Tables: files are cut near this.'),
  blockCacheBytes: integer(
    0,
    1536 * MIB,
    'Tables: the most memory for cached blocks; the cache grows only as blocks are read. Without this setting: a quarter of the memory that the process may use, and no growth while memory is short. Version numbers of overwritten keys take up to an eighth more.',
  ).optional(),
  compression: z
    .enum(['none', 'lz4'])
    .default('none')
    .describe(
      'Tables: whether blocks are compressed where that saves something. After a change, merges convert the old tables, and uncompress only while the disk has room.',
    ),
  compactionRateBytes: integer(
    MIB,
    16 * GIB,
    'Tables: bytes a second of compaction while nothing presses; it goes faster the more waits.',
  ).optional(),
  logRetainBytes: number(0, 16 * GIB, 64 * MIB, 'Flushed log that is kept for slow followers.'),
});

const raft = z.strictObject({
  tickMs: number(5, 10 * SECOND, 50, 'The unit in which the two settings below count.'),
  heartbeatTicks: number(1, 100, 2, 'How often a leader is heard.'),
  electionTicks: number(
    3,
    1_000,
    16,
    'Silence after which a follower wants another leader (up to twice as long). More than twice `heartbeatTicks`.',
  ),
  maxAppendBytes: number(4 * KIB, 64 * MIB, MIB, 'Log entries in one message to a follower.'),
  maxInflightBytes: number(
    64 * KIB,
    GIB,
    16 * MIB,
    'Log entries on their way to a follower that has not confirmed them.',
  ),
  maxUncommittedBytes: number(
    64 * KIB,
    GIB,
    64 * MIB,
    'Log entries that a leader takes on before a majority has them.',
  ),
  snapshotChunkBytes: number(
    4 * KIB,
    16 * MIB,
    512 * KIB,
    'A piece of a snapshot on its way to another node.',
  ),
});

const server = z.strictObject({
  clientListen: address('Where clients connect. Loopback unless told otherwise.').default('127.0.0.1:7400'),
  clientAdvertise: address('What clients are told to connect to, where that differs.').optional(),
  etcdListen: addressOrNone(
    'Where clients of etcd connect as well; `none` for nowhere else. `clientListen` takes them too. Without this setting `kvorum serve` adds 127.0.0.1:2379 where that is free.',
  ).optional(),
  insecure: z
    .enum(['no', 'yes'])
    .default('no')
    .describe(
      'Whether it is known that clients or nodes of other machines connect without TLS: a node that listens beyond loopback without it warns.',
    ),
  peerListen: addressOrNone(
    'Where other nodes connect; `none` for nowhere, where all of them use a NATS server.',
  ).default('127.0.0.1:7401'),
  peerAdvertise: z
    .string()
    .refine(isPeerAddress, 'must be HOST:PORT or nats://NAME, several separated by commas')
    .optional()
    .describe(
      'What other nodes are told to connect to, where that differs: `HOST:PORT`, `nats://NAME`, or several of them separated by commas, best first.',
    ),
  allowedOrigins: z
    .string()
    .default('')
    .describe(
      'Web pages that may use the port, such as `https://admin.example.com`, separated by commas; `*` for all. Browsers say which page a request comes from, and all others are refused.',
    ),
  allowedHosts: z
    .string()
    .default('')
    .describe(
      'Names under which browsers may reach this node, beside its addresses, `localhost` and the names of its members; separated by commas, `*` for all.',
    ),
  maxConnections: number(1, 1_000_000, 20_000, 'Connections of clients.'),
  maxConnectionsPerAddress: number(
    1,
    1_000_000,
    10_000,
    'Of those, from one remote address (of IPv6: from one network of 64 bits), over all doors.',
  ),
  maxFrameBytes: number(
    KIB,
    128 * MIB,
    20 * MIB,
    'One message of a client. At least `limits.maxCommandBytes` + 1 KiB.',
  ),
  maxRequestsPerConnection: number(
    1,
    1_000_000,
    4_096,
    'Requests of one connection that are worked on at once; more wait in the socket. Over HTTP/2 a connection may have 16 times as many streams.',
  ),
  maxQueuedBytesPerConnection: number(
    64 * KIB,
    GIB,
    32 * MIB,
    'Answers that wait for a slow client before its connection is paused.',
  ),
  maxQueuedBytes: number(
    MIB,
    1024 * GIB,
    96 * MIB,
    'Answers of all clients together, over all doors: being made, or waiting to be read. Past it reads wait.',
  ),
  idleTimeoutMs: number(
    SECOND,
    DAY,
    60 * SECOND,
    'A connection on which nothing is heard for so long is closed.',
  ),
});

const natsName = (description: string) =>
  z.string().refine(isNatsName, 'must be up to 64 letters, digits, - and _').describe(description);

const nats = z.strictObject({
  servers: z
    .string()
    .default('')
    .describe(
      'NATS servers, HOST:PORT or URL, separated by commas. With them this node serves clients over NATS and can reach other nodes there; without them it has nothing to do with NATS.',
    )
    .meta(secret('credentials')),
  cluster: natsName(
    'Name of this cluster in subjects: clusters that share servers need different ones.',
  ).default('main'),
  node: natsName(
    'Name of this node in subjects, different on every node. Without it `node-ID`, or what the cluster has on record.',
  ).optional(),
  user: optionalText('User at the NATS servers.'),
  password: secretText('Password of `user`.'),
  passwordFile: optionalText('File with that password, in place of `password`.'),
  token: secretText('Token, where the servers ask for one.'),
  tokenFile: optionalText('File with that token, in place of `token`.'),
  nkeyFile: optionalText('File with the seed of an nkey.'),
  credentialsFile: optionalText("File with a user's JWT and seed, as `nsc` writes it."),
  tlsCaFile: optionalText("Certificate authorities that the servers' certificates are checked against."),
  tlsCertFile: optionalText('Certificate that this node shows to the servers.'),
  tlsKeyFile: optionalText('Key of `tlsCertFile`.'),
});

const node = z.strictObject({
  requestTimeoutMs: number(
    10,
    600 * SECOND,
    5 * SECOND,
    'How long a call may take that names no time of its own.',
  ),
  maxPendingBytes: number(
    64 * KIB,
    4 * GIB,
    128 * MIB,
    'Commands that wait for the log; past it writes fail with `OVERLOADED`.',
  ),
  historyRevisions: number(
    0,
    Number.MAX_SAFE_INTEGER,
    100_000,
    'Revisions kept for reads in the past and for watches; the leader compacts older ones. 0 keeps all. From 100000, the last five minutes are kept as well.',
  ),
  historyHours: number(
    0,
    24 * 3_660,
    0,
    'Hours of history kept instead, whatever the number of revisions. 0: by `historyRevisions`.',
  ),
  historyBytes: integer(
    0,
    Number.MAX_SAFE_INTEGER,
    'History kept at most, whatever its revisions or hours. Without it: the size of the live data, at least 128 MiB, or 1 GiB for the last five minutes, plus what the last hour deleted.',
  ).optional(),
  hashIntervalMs: number(
    0,
    30 * DAY,
    0,
    'How often the leader compares what all nodes hold (it reads the whole store everywhere). 0: never by itself.',
  ),
  rangeHashIntervalMs: number(
    0,
    DAY,
    5_000,
    'How often this node compares its next 2,000 keys with a peer. It stops if it differs from the majority. 0: never.',
  ),
  maxRangeBytes: number(
    64 * KIB,
    GIB,
    64 * MIB,
    'What the records of one answer may weigh: a range that holds more is read with a limit, or scanned.',
  ),
  maxWatchQueueBytes: number(
    64 * KIB,
    GIB,
    8 * MIB,
    'Events that wait for one slow watcher before it is served from storage.',
  ),
  tokenTtlMs: number(
    SECOND,
    30 * DAY,
    HOUR,
    'How long a client that has authenticated need not show its password again.',
  ),
  logLevel: z
    .enum(['silent', 'fatal', 'error', 'warn', 'info', 'debug', 'trace'])
    .default('info')
    .describe('The least important lines that are logged.'),
});

/** The minimum is long enough for a restarting node to come back. */
const MIN_REPLACE_AFTER_MS = 10_000;

/**
 * Settings for membership: bootstrapping, replacing dead members, and leader priority. For a replacement,
 * the leader's settings apply.
 */
const membership = z.strictObject({
  bootstrapWithMajority: z
    .boolean()
    .default(false)
    .describe(
      'Bootstrap a new cluster with a majority of its founders, as 0.1.0 did. Unset it afterwards: founders that lost their disks would bootstrap again.',
    ),
  replaceAfterMs: z
    .number()
    .int()
    .min(0)
    .max(30 * DAY)
    .refine((value) => value === 0 || value >= MIN_REPLACE_AFTER_MS, 'must be 0, or 10s or more')
    .default(0)
    .describe(
      'A voter that has not answered the leader for so long is replaced by a learner that has caught up. 0: never.',
    ),
  newLeaderWaitMs: number(0, DAY, 2 * MINUTE, 'For so long after an election the leader replaces nobody.'),
  priority: number(
    0,
    1_000,
    1,
    'The leader hands over to a healthy voter with a higher priority. 0: leads only while nobody else can.',
  ),
});

const optionalFile = (description: string) => z.string().min(1).optional().describe(description);
const TLS_MODES = ['off', 'both', 'require'] as const;

const tls = z.strictObject({
  certFile: optionalFile(
    'Certificate that clients are shown, in PEM, followed by those between it and its authority. Files of this section are reread when they change.',
  ),
  keyFile: optionalFile('Private key of `certFile`, which only the user of the node may read.'),
  trustedCaFile: optionalFile("Authorities that clients' certificates must come from."),
  crlFile: optionalFile(
    "Revoked certificates of clients, as the authorities' revocation lists. Default: `revoked.pem` beside `trustedCaFile`, once it exists.",
  ),
  clientCertAuth: z
    .enum(['no', 'optional', 'yes'])
    .optional()
    .describe(
      'Whether clients must show a certificate. Its common name is the user, where the client names no other. Default: `yes` with `trustedCaFile`, as in etcd, else `no`.',
    ),
  mode: z
    .enum(TLS_MODES)
    .optional()
    .describe(
      'Whether clients use TLS: `off`, `both` (plain connections are taken, too, while clients are switched), `require`. Default: `require` with a certificate, else `off`.',
    ),
});

const peerTls = z.strictObject({
  certFile: optionalFile(
    'Certificate that this node shows to other nodes, for both ends of a connection. Files of this section are reread when they change.',
  ),
  keyFile: optionalFile('Private key of `certFile`, which only the user of the node may read.'),
  trustedCaFile: optionalFile("Authorities that other nodes' certificates must come from."),
  crlFile: optionalFile(
    "Revoked certificates of nodes, as the authorities' revocation lists. Default: `revoked.pem` beside `trustedCaFile`, once it exists.",
  ),
  cluster: z
    .string()
    .refine(isNatsName, 'must be up to 64 letters, digits, - and _')
    .default('main')
    .describe(
      "Name of this cluster in its nodes' certificates (`kvorum://CLUSTER/ID`): nodes of clusters with other names are refused, even with the same authority.",
    ),
  allowedCn: optionalFile('Common name that the certificates of other nodes must have, as in etcd.'),
  allowedHostname: optionalFile('Host that the certificates of other nodes must be for, as in etcd.'),
  mode: z
    .enum(TLS_MODES)
    .optional()
    .describe(
      'Whether nodes use TLS between them: `off`, `both` (plain connections are taken, and made to nodes that have no TLS yet), `require`. Default: `require` with a certificate, else `off`.',
    ),
});

const LOOPBACK = /^(localhost|127(\.\d{1,3}){3}|\[::1\])$/;

/** Splits a comma-separated list, trimming the items and dropping empty ones. */
export const splitCommaList = (text: string): string[] =>
  text
    .split(',')
    .map((word) => word.trim())
    .filter((word) => word !== '');

/** Returns whether a key location is a URL rather than a file path. */
export const isUrl = (location: string): boolean => /^[a-z][a-z0-9+.-]+:\/\//i.test(location);

/** Token settings: which tokens a node issues and accepts, and which external issuer it trusts. */
const auth = z
  .strictObject({
    token: z
      .string()
      .superRefine((value, context) => addIssueOnError(context, () => parseTokenSetting(value)))
      .default('simple')
      .describe(
        'Tokens that a node issues, in the words of etcd: `simple`, which only Kvorum can read, or `jwt,pub-key=FILE,priv-key=FILE,sign-method=ES256,ttl=10m`. With `pub-key` alone it verifies and issues none.',
      ),
    jwks: optionalText(
      'Public keys of an outside issuer whose tokens are accepted, too: the URL or the file of a JSON Web Key Set. Needs `issuer` and `audience`.',
    )
      .refine((value) => value === undefined || !isUrl(value) || isFetchable(value), {
        error: 'must be a file, an https URL, or an http URL of this machine, without a password',
      })
      .meta(secret('credentials')),
    issuer: optionalText('What these tokens must name as their issuer (`iss`).'),
    audience: optionalText('What they must be for (`aud`): one of these, separated by commas.'),
    algorithms: z
      .string()
      .refine((value) => arePublicKeyMethods(splitCommaList(value)), {
        error: `must be some of ${PUBLIC_KEY_METHODS.join(', ')}, separated by commas`,
      })
      .default('RS256,ES256')
      .describe('How they may be signed, separated by commas.'),
    userClaim: z.string().min(1).default('sub').describe('The claim that names the user.'),
    userPrefix: z
      .string()
      .default('')
      .describe('Stands before that name in the store, so that the issuer can name no other users.'),
    rolesClaim: optionalText(
      'The claim that lists roles. With it users without a password are made when they first come, and have the roles of their token that exist in the store, never `root`.',
    ),
  })
  .superRefine(({ jwks, issuer, audience }, context) => {
    if (jwks === undefined) return;
    for (const [name, value] of Object.entries({ issuer, audience }))
      if (value === undefined || splitCommaList(value).length === 0)
        context.addIssue({ code: 'custom', path: [name], message: 'must be set where auth.jwks is' });
  });

export type AuthSettings = z.infer<typeof auth>;

function addIssueOnError(context: z.RefinementCtx, read: () => unknown): void {
  try {
    read();
  } catch (error) {
    if (!isError(error)) throw error;
    context.addIssue({ code: 'custom', message: error.message });
  }
}

function isFetchable(text: string): boolean {
  if (!URL.canParse(text)) return false;
  const { protocol, hostname, username, password } = new URL(text);
  if (username !== '' || password !== '') return false;
  return protocol === 'https:' || (protocol === 'http:' && LOOPBACK.test(hostname));
}

const arePublicKeyMethods = (words: readonly string[]): boolean =>
  words.length > 0 && words.every((word) => (PUBLIC_KEY_METHODS as readonly string[]).includes(word));

const MAX_RATE = 10_000_000;

/**
 * Rate limit settings per user and per address (service/limits/caller_rates.ts,
 * service/limits/failed_logins.ts). Each node enforces them independently.
 */
const rates = z.strictObject({
  userRequestsPerSecond: number(0, MAX_RATE, 0, 'Requests a second of one user at this node. 0: any number.'),
  addressRequestsPerSecond: number(
    0,
    MAX_RATE,
    0,
    'Requests a second from one remote address (of IPv6: from one network of 64 bits) at this node. 0: any number.',
  ),
  failedLoginsPerMinute: number(
    0,
    MAX_RATE,
    10,
    'Failed logins a minute of one user name from one address. Past it each failure doubles the wait, up to 5 minutes; a success ends it. 0: any number.',
  ),
  addressFailedLoginsPerMinute: number(
    0,
    MAX_RATE,
    100,
    'Failed logins a minute of all user names from one address. Users who have logged in from there before are not held up. 0: any number.',
  ),
});

/** Returns HOST:PORT, stripping the `http://` that etcd's `--listen-metrics-urls` uses. */
export const probeAddress = (listen: string): string => listen.replace(/^http:\/\//i, '').replace(/\/$/, '');

function isProbeListen(listen: string): boolean {
  if (listen === 'none') return true;
  try {
    return parseAddress(probeAddress(listen)).port >= 0;
  } catch {
    // The schema's own error message describes the allowed format.
    return false;
  }
}

/**
 * Settings for health probes and graceful shutdown behind Kubernetes or a load balancer
 * (docs/operations/probes.md).
 */
const probes = z.strictObject({
  listen: z
    .string()
    .refine(isProbeListen, 'must be HOST:PORT, perhaps after http://, or none')
    .default('none')
    .describe(
      'One more port, without TLS and users, that answers from the first moment of a start: `/livez`, `/readyz`, `/startupz`, `/health`, `/version` and `/metrics`, and nothing else.',
    ),
  drainMs: number(
    0,
    600 * SECOND,
    0,
    'How long a node that was told to stop still takes clients while `/readyz` fails: load balancers need a while to send them elsewhere.',
  ),
});

export type ProbeSettings = z.infer<typeof probes>;

const yesNoSetting = (description: string) => z.enum(['no', 'yes']).default('no').describe(description);

/**
 * Settings of the audit log (docs/security/audit.md): what is recorded, where, and how much of it is kept.
 */
const audit = z.strictObject({
  directory: z
    .string()
    .min(1)
    .optional()
    .describe('Folder of the audit log, of this node alone. Without it there is no audit log.'),
  reads: yesNoSetting(
    'Whether reads and watches are recorded as well. Writes, logins, administration and denials always are.',
  ),
  required: yesNoSetting(
    'Whether calls fail with `UNAVAILABLE` while the audit log cannot be written. With `no` they go on, and the log says later how many it lacks.',
  ),
  signKeyFile: z
    .string()
    .min(1)
    .optional()
    .describe(
      'Private key in PEM, EC or Ed25519, that signs the log now and then: whoever does not have it cannot make the log anew.',
    ),
  bufferBytes: number(64 * KIB, GIB, 16 * MIB, 'Records that wait in memory for a slow or full disk.'),
  fileSizeBytes: number(
    64 * KIB,
    16 * GIB,
    64 * MIB,
    'A file that has grown to this size is followed by another; each day (UTC) begins one, too.',
  ),
  maxFiles: number(0, 1_000_000, 0, 'Files that are kept; older ones are removed. 0: any number.'),
  maxDays: number(0, 36_600, 0, 'Days after which a file is removed. 0: never.'),
  maxTotalBytes: number(
    0,
    Number.MAX_SAFE_INTEGER,
    16 * GIB,
    'Size of all files together, past which the oldest are removed. 0: any size.',
  ),
});

export type AuditSettings = z.infer<typeof audit>;

/** Settings of a node that a continuous backup reads from (docs/operations/backup_and_restore.md). */
const backup = z.strictObject({
  retainLogBytes: number(
    0,
    1024 * GIB,
    4 * GIB,
    'Log that is kept for `kvorum backup` until it is archived, while its store is slow or away. A longer log is cut all the same, as it is on a disk that is nearly full: the archive has a gap then.',
  ),
});

/** Settings of upgrades from one release to the next (docs/operations/upgrading.md). */
const upgrade = z.strictObject({
  finish: z
    .enum(['automatic', 'manual'])
    .default('automatic')
    .describe(
      'When a node that is alone, or a cluster that began with this release, uses what earlier releases cannot handle: `automatic` as soon as somebody does, `manual` after `kvorum upgrade finish`. Clusters that were upgraded always wait for that.',
    ),
});

/** Logging settings (docs/operations/logs.md): the output format and the slow-call threshold. */
const log = z.strictObject({
  format: z
    .enum(['auto', 'text', 'json'])
    .default('auto')
    .describe('`text` for people, `json` for programs; `auto`: text on a terminal, JSON elsewhere.'),
  slowCallMs: number(
    0,
    HOUR,
    1_000,
    'A call that takes longer is logged, with where its time went. 0: none is.',
  ),
});

/** The section schemas, keyed by section name. */
export const SECTIONS = {
  limits,
  storage,
  raft,
  membership,
  server,
  tls,
  peerTls,
  nats,
  auth,
  rates,
  probes,
  audit,
  backup,
  upgrade,
  log,
  node,
} as const;

export const configSchema = z.strictObject({
  limits: limits.prefault({}),
  storage: storage.prefault({}),
  raft: raft.prefault({}),
  membership: membership.prefault({}),
  server: server.prefault({}),
  tls: tls.prefault({}),
  peerTls: peerTls.prefault({}),
  nats: nats.prefault({}),
  auth: auth.prefault({}),
  rates: rates.prefault({}),
  probes: probes.prefault({}),
  node: node.prefault({}),
  audit: audit.prefault({}),
  backup: backup.prefault({}),
  upgrade: upgrade.prefault({}),
  log: log.prefault({}),
});
