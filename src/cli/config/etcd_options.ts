/**
 * Tells someone who starts `kvorum serve` with etcd's flags or `ETCD_*` variables what to use instead.
 *
 * Invariants:
 * - Messages hold names, never values, which may be secrets.
 * - `ETCD_OPTIONS` is also the table in docs/operations/coming_from_etcd.md; a test compares them.
 */
import type { Command } from 'commander';
import { KvError } from '../../foundation/errors.ts';
import { settingOfFlag } from './setting_options.ts';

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

const PAGE = 'docs/operations/coming_from_etcd.md';
/** Variables that Kubernetes and Docker set for a service named `etcd...`, and that images set. */
const NOT_SETTINGS = /_(SERVICE_HOST|SERVICE_PORT(_.+)?|PORT(_\d+_.+)?)$|^ETCD_VER(SION)?$/;

/** etcd 3.6 dropped this prefix from its flags. */
const stableName = (name: string): string => name.replace(/^experimental-/, '');

const advice = (theirs: string, [ours, remark]: Equivalent): string =>
  `${theirs}: ${ours === '' ? 'no equivalent' : `use ${ours}`}${remark === undefined ? '' : ` (${remark})`}`;

/** @throws KvError CONFIG_INVALID, which names all of etcd's flags among the arguments */
export function refuseEtcdFlags(args: readonly string[]): void {
  const found = args.flatMap((argument) => {
    // Go programs also take flags with one dash.
    const [, flag = '', name = ''] = /^(--?([a-z-]+))(?:=|$)/.exec(argument) ?? [];
    const equivalent = ETCD_OPTIONS.get(stableName(name));
    return equivalent === undefined ? [] : [advice(flag, equivalent)];
  });
  if (found.length > 0)
    throw new KvError(
      'CONFIG_INVALID',
      `serve does not take these flags of etcd. ${found.join('; ')}. See ${PAGE}`,
    );
}

/** Returns one warning about all `ETCD_*` variables, or undefined if none is set. */
export async function etcdVariablesWarning(
  environment: NodeJS.ProcessEnv,
  serve: Command,
): Promise<string | undefined> {
  const { variableOf } = await import('./effective_settings.ts');
  const variableFor = (ours: string): string => {
    const [section = '', name] = settingOfFlag(ours) ?? ours.split('.');
    if (name !== undefined) return variableOf(section, name);
    return serve.options.find(({ long }) => long === ours)?.envVar ?? '';
  };
  const found = Object.keys(environment)
    .filter(
      (variable) => variable.startsWith('ETCD_') && environment[variable] && !NOT_SETTINGS.test(variable),
    )
    .sort()
    .map((variable) => {
      const name = stableName(variable.slice('ETCD_'.length).toLowerCase().replaceAll('_', '-'));
      const [ours, remark] = ETCD_OPTIONS.get(name) ?? [`--${name}`];
      return advice(variable, [variableFor(ours), remark]);
    });
  return found.length === 0 ? undefined : `etcd's variables have no effect. ${found.join('; ')}. See ${PAGE}`;
}
