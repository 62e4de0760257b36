/**
 * Options of a command that are settings of a node: `--listen` is `server.clientListen`. Commands that replay
 * a log offline read the settings as `kvorum serve` does.
 */
import { type Command, Option } from 'commander';
import type { OfflineConfig } from '../../node/offline/offline_store.ts';
import type { EffectiveSettings, SettingsSource } from './effective_settings.ts';
import type { NodeFacts } from './folder_settings.ts';
import { CONFIG_VARIABLE } from './variables.ts';

/** etcd's standard port, where its clients connect by default. */
export const ETCD_LISTEN = '127.0.0.1:2379';

export interface SettingOptions {
  readonly config?: string;
  readonly listen?: string;
  readonly peerListen?: string;
  readonly etcdListen?: string;
  readonly advertise?: string;
  readonly peerAdvertise?: string;
  readonly nats?: string;
  readonly certFile?: string;
  readonly keyFile?: string;
  readonly clientCertAuth?: string | boolean;
  readonly trustedCaFile?: string;
  readonly clientCrlFile?: string;
  readonly insecure?: string | boolean;
  readonly authToken?: string;
  readonly peerCertFile?: string;
  readonly peerKeyFile?: string;
  readonly peerTrustedCaFile?: string;
  readonly peerCrlFile?: string;
  readonly peerCertAllowedCn?: string;
  readonly peerCertAllowedHostname?: string;
  readonly durability?: string;
  readonly tree?: string;
  readonly logLevel?: string;
  readonly logFormat?: string;
  readonly auditDir?: string;
  readonly probeListen?: string;
  readonly listenMetricsUrls?: string;
}

interface SettingOption {
  readonly option: Exclude<keyof SettingOptions, 'config'>;
  readonly flag: string;
  /** The value placeholder. Square brackets make the value optional, and the bare flag then means yes. */
  readonly value: string;
  readonly section: string;
  readonly name: string;
  readonly about: string;
}

const OPTIONS: readonly SettingOption[] = [
  {
    option: 'listen',
    flag: '--listen',
    value: '<host:port>',
    section: 'server',
    name: 'clientListen',
    about: 'where clients connect (default 127.0.0.1:7400)',
  },
  {
    option: 'peerListen',
    flag: '--peer-listen',
    value: '<host:port>',
    section: 'server',
    name: 'peerListen',
    about: 'where other nodes connect (default 127.0.0.1:7401); "none" where they use a NATS server',
  },
  {
    option: 'etcdListen',
    flag: '--etcd-listen',
    value: '<host:port>',
    section: 'server',
    name: 'etcdListen',
    about: `where clients of etcd connect as well; "none" for nowhere else (default ${ETCD_LISTEN} if that is free)`,
  },
  {
    option: 'advertise',
    flag: '--advertise',
    value: '<host:port>',
    section: 'server',
    name: 'clientAdvertise',
    about: 'the address clients are told, where it differs',
  },
  {
    option: 'peerAdvertise',
    flag: '--peer-advertise',
    value: '<host:port>',
    section: 'server',
    name: 'peerAdvertise',
    about: 'the address other nodes are told, where it differs',
  },
  {
    option: 'nats',
    flag: '--nats',
    value: '<servers>',
    section: 'nats',
    name: 'servers',
    about: 'NATS servers on which clients are served and other nodes reached, separated by commas',
  },
  {
    option: 'certFile',
    flag: '--cert-file',
    value: '<file>',
    section: 'tls',
    name: 'certFile',
    about: 'certificate that clients are shown: they have to use TLS then',
  },
  {
    option: 'keyFile',
    flag: '--key-file',
    value: '<file>',
    section: 'tls',
    name: 'keyFile',
    about: 'private key of --cert-file',
  },
  {
    option: 'trustedCaFile',
    flag: '--trusted-ca-file',
    value: '<file>',
    section: 'tls',
    name: 'trustedCaFile',
    about: "authorities that clients' certificates must come from",
  },
  {
    option: 'clientCertAuth',
    flag: '--client-cert-auth',
    value: '[mode]',
    section: 'tls',
    name: 'clientCertAuth',
    about: 'whether clients must show a certificate: yes (default with --trusted-ca-file), optional or no',
  },
  {
    option: 'clientCrlFile',
    flag: '--client-crl-file',
    value: '<file>',
    section: 'tls',
    name: 'crlFile',
    about: 'revoked certificates of clients',
  },
  {
    option: 'insecure',
    flag: '--insecure',
    value: '[yes|no]',
    section: 'server',
    name: 'insecure',
    about: 'no warning where clients or nodes of other machines connect without TLS',
  },
  {
    option: 'authToken',
    flag: '--auth-token',
    value: '<words>',
    section: 'auth',
    name: 'token',
    about:
      'tokens in the words of etcd: simple (default), or jwt,pub-key=F,priv-key=F,sign-method=ES256,ttl=5m',
  },
  {
    option: 'peerCertFile',
    flag: '--peer-cert-file',
    value: '<file>',
    section: 'peerTls',
    name: 'certFile',
    about: 'certificate that this node shows to other nodes, which turns on TLS between them',
  },
  {
    option: 'peerKeyFile',
    flag: '--peer-key-file',
    value: '<file>',
    section: 'peerTls',
    name: 'keyFile',
    about: 'its private key',
  },
  {
    option: 'peerTrustedCaFile',
    flag: '--peer-trusted-ca-file',
    value: '<file>',
    section: 'peerTls',
    name: 'trustedCaFile',
    about: "authorities that other nodes' certificates must come from",
  },
  {
    option: 'peerCrlFile',
    flag: '--peer-crl-file',
    value: '<file>',
    section: 'peerTls',
    name: 'crlFile',
    about: 'revoked certificates of nodes',
  },
  {
    option: 'peerCertAllowedCn',
    flag: '--peer-cert-allowed-cn',
    value: '<name>',
    section: 'peerTls',
    name: 'allowedCn',
    about: 'common name that the certificates of other nodes must have',
  },
  {
    option: 'peerCertAllowedHostname',
    flag: '--peer-cert-allowed-hostname',
    value: '<host>',
    section: 'peerTls',
    name: 'allowedHostname',
    about: 'host that the certificates of other nodes must be for',
  },
  {
    option: 'durability',
    flag: '--durability',
    value: '<mode>',
    section: 'storage',
    name: 'durability',
    about: 'fsync (default), os or relaxed',
  },
  {
    option: 'tree',
    flag: '--tree',
    value: '<kind>',
    section: 'storage',
    name: 'tree',
    about: 'tables (default) or rocksdb',
  },
  {
    option: 'logLevel',
    flag: '--log-level',
    value: '<level>',
    section: 'node',
    name: 'logLevel',
    about: 'silent, fatal, error, warn, info, debug or trace',
  },
  {
    option: 'logFormat',
    flag: '--log-format',
    value: '<form>',
    section: 'log',
    name: 'format',
    about: 'text or json (default: text on a terminal, json elsewhere)',
  },
  {
    option: 'auditDir',
    flag: '--audit-dir',
    value: '<directory>',
    section: 'audit',
    name: 'directory',
    about: 'record who does what in files there (docs/audit.md)',
  },
  {
    option: 'probeListen',
    flag: '--probe-listen',
    value: '<host:port>',
    section: 'probes',
    name: 'listen',
    about: 'one more port, without TLS and users, for /livez, /readyz, /startupz and /metrics',
  },
  {
    option: 'listenMetricsUrls',
    flag: '--listen-metrics-urls',
    value: '<url>',
    section: 'probes',
    name: 'listen',
    about: 'the same as etcd writes it: http://HOST:PORT',
  },
];

export function withSettingOptions(command: Command): Command {
  const about =
    'settings as JSON or YAML; variables KVORUM_... come before it, options given here before both';
  command.addOption(new Option('--config <file>', about).env(CONFIG_VARIABLE));
  for (const { flag, value, about } of OPTIONS) command.option(`${flag} ${value}`, about);
  command.option(
    '--peer-client-cert-auth [bool]',
    'has no effect, is here for those who come from etcd: over TLS nodes always check the certificates of other nodes',
  );
  return command;
}

/**
 * @param certsDir A certificate folder, whose settings all other sources override.
 * @throws KvError CONFIG_INVALID
 */
export async function readSettings(
  options: SettingOptions,
  certsDir?: string,
  node: NodeFacts = {},
): Promise<EffectiveSettings> {
  const sources: SettingsSource[] = [];
  if (options.config !== undefined) {
    // Imported lazily, so that the JSON and YAML parsers load only when there is a config file.
    const { readConfigFile } = await import('./config_file.ts');
    sources.push(readConfigFile(options.config));
  }
  const { environmentSettings, effectiveSettings } = await import('./effective_settings.ts');
  sources.push(environmentSettings(process.env), optionSettings(options));
  const settings = effectiveSettings(sources);
  if (certsDir === undefined) return settings;
  const { folderSettings } = await import('./folder_settings.ts');
  return effectiveSettings([await folderSettings(certsDir, settings.config, node), ...sources]);
}

function optionSettings(options: SettingOptions): SettingsSource {
  const settings: Record<string, Record<string, unknown>> = {};
  for (const { option, section, name } of OPTIONS) {
    const value = options[option];
    if (value === undefined) continue;
    settings[section] ??= {};
    settings[section][name] = value;
  }
  const locationOf = ([section, name]: readonly string[]): string =>
    OPTIONS.find((one) => one.section === section && one.name === name && options[one.option] !== undefined)
      ?.flag ?? 'options';
  return { settings, locationOf };
}

export interface ConfigFlag {
  readonly config?: string;
}

export const configOption = (): Option =>
  new Option('--config <file>', "the node's settings, for its storage and limits sections").env(
    CONFIG_VARIABLE,
  );

/** @throws KvError CONFIG_INVALID */
export async function offlineConfig({ config: file }: ConfigFlag, tree = 'tables'): Promise<OfflineConfig> {
  const { config, given } = await readSettings({ tree, ...(file === undefined ? {} : { config: file }) });
  return { ...config, limitsAreKnown: file !== undefined || given.limits !== undefined };
}
