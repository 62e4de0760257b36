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

interface SettingOption {
  /** In commander's syntax. Square brackets make the value optional, and the bare flag then means yes. */
  readonly flags: string;
  readonly setting: readonly [section: string, name: string];
  readonly about: string;
}

/** Keyed by the name under which commander reports the option. */
const OPTIONS = {
  listen: {
    flags: '--listen <host:port>',
    setting: ['server', 'clientListen'],
    about: 'where clients connect (default 127.0.0.1:7400)',
  },
  peerListen: {
    flags: '--peer-listen <host:port>',
    setting: ['server', 'peerListen'],
    about: 'where other nodes connect (default 127.0.0.1:7401); "none" where they use a NATS server',
  },
  etcdListen: {
    flags: '--etcd-listen <host:port>',
    setting: ['server', 'etcdListen'],
    about: `where clients of etcd connect as well; "none" for nowhere else (default ${ETCD_LISTEN} if that is free)`,
  },
  advertise: {
    flags: '--advertise <host:port>',
    setting: ['server', 'clientAdvertise'],
    about: 'the address clients are told, where it differs',
  },
  peerAdvertise: {
    flags: '--peer-advertise <host:port>',
    setting: ['server', 'peerAdvertise'],
    about: 'the address other nodes are told, where it differs',
  },
  nats: {
    flags: '--nats <servers>',
    setting: ['nats', 'servers'],
    about: 'NATS servers on which clients are served and other nodes reached, separated by commas',
  },
  certFile: {
    flags: '--cert-file <file>',
    setting: ['tls', 'certFile'],
    about: 'certificate that clients are shown: they have to use TLS then',
  },
  keyFile: {
    flags: '--key-file <file>',
    setting: ['tls', 'keyFile'],
    about: 'private key of --cert-file',
  },
  trustedCaFile: {
    flags: '--trusted-ca-file <file>',
    setting: ['tls', 'trustedCaFile'],
    about: "authorities that clients' certificates must come from",
  },
  clientCertAuth: {
    flags: '--client-cert-auth [mode]',
    setting: ['tls', 'clientCertAuth'],
    about: 'whether clients must show a certificate: yes (default with --trusted-ca-file), optional or no',
  },
  clientCrlFile: {
    flags: '--client-crl-file <file>',
    setting: ['tls', 'crlFile'],
    about: 'revoked certificates of clients',
  },
  insecure: {
    flags: '--insecure [yes|no]',
    setting: ['server', 'insecure'],
    about: 'no warning where clients or nodes of other machines connect without TLS',
  },
  authToken: {
    flags: '--auth-token <words>',
    setting: ['auth', 'token'],
    about:
      'tokens in the words of etcd: simple (default), or jwt,pub-key=F,priv-key=F,sign-method=ES256,ttl=5m',
  },
  peerCertFile: {
    flags: '--peer-cert-file <file>',
    setting: ['peerTls', 'certFile'],
    about: 'certificate that this node shows to other nodes, which turns on TLS between them',
  },
  peerKeyFile: {
    flags: '--peer-key-file <file>',
    setting: ['peerTls', 'keyFile'],
    about: 'its private key',
  },
  peerTrustedCaFile: {
    flags: '--peer-trusted-ca-file <file>',
    setting: ['peerTls', 'trustedCaFile'],
    about: "authorities that other nodes' certificates must come from",
  },
  peerCrlFile: {
    flags: '--peer-crl-file <file>',
    setting: ['peerTls', 'crlFile'],
    about: 'revoked certificates of nodes',
  },
  peerCertAllowedCn: {
    flags: '--peer-cert-allowed-cn <name>',
    setting: ['peerTls', 'allowedCn'],
    about: 'common name that the certificates of other nodes must have',
  },
  peerCertAllowedHostname: {
    flags: '--peer-cert-allowed-hostname <host>',
    setting: ['peerTls', 'allowedHostname'],
    about: 'host that the certificates of other nodes must be for',
  },
  durability: {
    flags: '--durability <mode>',
    setting: ['storage', 'durability'],
    about: 'fsync (default), os or relaxed',
  },
  tree: {
    flags: '--tree <kind>',
    setting: ['storage', 'tree'],
    about: 'tables (default) or rocksdb',
  },
  logLevel: {
    flags: '--log-level <level>',
    setting: ['node', 'logLevel'],
    about: 'silent, fatal, error, warn, info, debug or trace',
  },
  logFormat: {
    flags: '--log-format <form>',
    setting: ['log', 'format'],
    about: 'text or json (default: text on a terminal, json elsewhere)',
  },
  auditDir: {
    flags: '--audit-dir <directory>',
    setting: ['audit', 'directory'],
    about: 'record who does what in files there (docs/security/audit.md)',
  },
  probeListen: {
    flags: '--probe-listen <host:port>',
    setting: ['probes', 'listen'],
    about: 'one more port, without TLS and users, for /livez, /readyz, /startupz and /metrics',
  },
  listenMetricsUrls: {
    flags: '--listen-metrics-urls <url>',
    setting: ['probes', 'listen'],
    about: 'the same as etcd writes it: http://HOST:PORT',
  },
} as const satisfies Record<string, SettingOption>;

type OptionName = keyof typeof OPTIONS;

export type SettingOptions = ConfigFlag & {
  readonly [Name in OptionName]?: (typeof OPTIONS)[Name]['flags'] extends `${string}]`
    ? string | boolean
    : string;
};

export function withSettingOptions(command: Command): Command {
  const about =
    'settings as JSON or YAML; variables KVORUM_... come before it, options given here before both';
  command.addOption(new Option('--config <file>', about).env(CONFIG_VARIABLE));
  for (const { flags, about } of Object.values(OPTIONS)) command.option(flags, about);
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
  const given = (Object.keys(OPTIONS) as OptionName[]).filter((option) => options[option] !== undefined);
  for (const option of given) {
    const [section, name] = OPTIONS[option].setting;
    settings[section] ??= {};
    settings[section][name] = options[option];
  }
  const locationOf = ([section, name]: readonly string[]): string =>
    given
      .map((option) => OPTIONS[option])
      .find(({ setting }) => setting[0] === section && setting[1] === name)
      ?.flags.split(' ')[0] ?? 'options';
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
