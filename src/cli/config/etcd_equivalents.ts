/**
 * Names what Kvorum has in place of etcd's settings.
 *
 * Invariant: `ETCD_OPTIONS` is also the table in docs/operations/coming_from_etcd.md; a test compares them.
 */
import { isObject } from '../../foundation/is_object.ts';

/** `ours` is a flag or a setting, or empty if there is none. */
type Equivalent = readonly [ours: string, remark?: string | undefined];

/** Omits the flags that `serve` has under the same name. */
export const ETCD_OPTIONS: ReadonlyMap<string, Equivalent> = new Map<string, Equivalent>([
  ['data-dir', ['--data', "not etcd's directory"]],
  ['config-file', ['--config', "not etcd's file"]],
  ['name', ['--id', 'a number']],
  ['listen-client-urls', ['--listen', 'HOST:PORT']],
  ['advertise-client-urls', ['--advertise', 'HOST:PORT']],
  ['listen-peer-urls', ['--peer-listen', 'HOST:PORT']],
  ['initial-advertise-peer-urls', ['--peer-advertise', 'HOST:PORT']],
  ['initial-cluster', ['--cluster', 'ID=PEERHOST:PORT/CLIENTHOST:PORT,...']],
  ['initial-cluster-state', ['--join', 'instead of "existing"']],
  ['initial-cluster-token', ['']],
  ['heartbeat-interval', ['raft.heartbeatTicks', 'in ticks of 50 ms']],
  ['election-timeout', ['raft.electionTicks', 'in ticks of 50 ms']],
  ['auto-compaction-mode', ['node.historyRevisions', 'for "revision"']],
  ['auto-compaction-retention', ['node.historyHours', 'for "periodic"']],
  ['max-request-bytes', ['limits.maxCommandBytes']],
  ['max-txn-ops', ['limits.maxTxnOperations']],
  ['quota-backend-bytes', ['', 'see kvorum quota']],
  ['snapshot-count', ['storage.checkpointLogBytes', 'in bytes']],
  ['auth-token-ttl', ['node.tokenTtlMs', 'with a unit, such as 300s']],
  ['cors', ['server.allowedOrigins']],
  ['host-whitelist', ['server.allowedHosts']],
  ['auto-tls', ['', 'see kvorum certs']],
  ['peer-auto-tls', ['', 'see kvorum certs']],
  ['force-new-cluster', ['', 'see kvorum recover']],
  ['initial-corrupt-check', ['', 'members compare their data continuously']],
  ['watch-progress-notify-interval', ['', 'always 5 s']],
]);

/** The settings of etcd that `serve` takes as flags of the same name. */
const SAME_NAME =
  /^((peer-)?(cert-file|key-file|trusted-ca-file|client-cert-auth)|auth-token|log-level|listen-metrics-urls)$/;
/** The sections of etcd's file, and the prefix that their settings have as flags. */
const SECTIONS = new Map([
  ['client-transport-security', ''],
  ['peer-transport-security', 'peer-'],
]);

export const PAGE = 'docs/operations/coming_from_etcd.md';

/** etcd 3.6 dropped this prefix from its flags. */
export const stableName = (name: string): string => name.replace(/^experimental-/, '');

export const advice = (theirs: string, [ours, remark]: Equivalent): string =>
  `${theirs}: ${ours === '' ? 'no equivalent' : `use ${ours}`}${remark === undefined ? '' : ` (${remark})`}`;

/** Returns the equivalent of each setting of an `etcd.conf.yml` that a file has. It quotes no value. */
export function adviceOnEtcdFile(settings: object): string[] {
  return Object.entries(settings).flatMap(([key, value]) => {
    const prefix = SECTIONS.get(key);
    const names =
      prefix !== undefined && isObject(value)
        ? Object.keys(value).map((name) => [`${key}.${name}`, `${prefix}${name}`] as const)
        : [[key, stableName(key)] as const];
    return names.flatMap(([theirs, flag]) => {
      const equivalent = SAME_NAME.test(flag) ? ([`--${flag}`] as const) : ETCD_OPTIONS.get(flag);
      return equivalent === undefined ? [] : [advice(theirs, equivalent)];
    });
  });
}
