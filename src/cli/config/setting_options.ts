/**
 * Options of a command that are settings of a node: `--listen` is `server.clientListen`. Commands that replay
 * a log offline read the settings as `kvorum serve` does.
 */
import { type Command, Option } from 'commander';
import { KvError } from '../../foundation/errors.ts';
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
    about: 'listen address for clients (default 127.0.0.1:7400)',
  },
  peerListen: {
    flags: '--peer-listen <host:port>',
    setting: ['server', 'peerListen'],
    about: 'listen address for peers (default 127.0.0.1:7401); "none" if peers use NATS',
  },
  etcdListen: {
    flags: '--etcd-listen <host:port>',
    setting: ['server', 'etcdListen'],
    about: `additional listen address for etcd clients; "none" to disable (default ${ETCD_LISTEN} if it is free)`,
  },
  advertise: {
    flags: '--advertise <host:port>',
    setting: ['server', 'clientAdvertise'],
    about: 'address advertised to clients (default: the listen address)',
  },
  peerAdvertise: {
    flags: '--peer-advertise <host:port>',
    setting: ['server', 'peerAdvertise'],
    about: 'address advertised to peers (default: the peer listen address)',
  },
  nats: {
    flags: '--nats <servers>',
    setting: ['nats', 'servers'],
    about: 'comma-separated NATS servers for client and peer traffic',
  },
  certFile: {
    flags: '--cert-file <file>',
    setting: ['tls', 'certFile'],
    about: 'server certificate for client connections; makes TLS required',
  },
  keyFile: {
    flags: '--key-file <file>',
    setting: ['tls', 'keyFile'],
    about: 'private key of --cert-file',
  },
  trustedCaFile: {
    flags: '--trusted-ca-file <file>',
    setting: ['tls', 'trustedCaFile'],
    about: 'CA certificates for verifying client certificates',
  },
  clientCertAuth: {
    flags: '--client-cert-auth [mode]',
    setting: ['tls', 'clientCertAuth'],
    about: 'require a client certificate: yes (default with --trusted-ca-file), optional or no',
  },
  clientCrlFile: {
    flags: '--client-crl-file <file>',
    setting: ['tls', 'crlFile'],
    about: 'revocation list for client certificates',
  },
  insecure: {
    flags: '--insecure [yes|no]',
    setting: ['server', 'insecure'],
    about: 'trust the network: serve other machines without a login, and peers without TLS',
  },
  authToken: {
    flags: '--auth-token <words>',
    setting: ['auth', 'token'],
    about:
      "token type in etcd's syntax: simple (default), or jwt,pub-key=F,priv-key=F,sign-method=ES256,ttl=5m",
  },
  peerCertFile: {
    flags: '--peer-cert-file <file>',
    setting: ['peerTls', 'certFile'],
    about: 'certificate for peer connections; enables TLS between nodes',
  },
  peerKeyFile: {
    flags: '--peer-key-file <file>',
    setting: ['peerTls', 'keyFile'],
    about: 'private key of --peer-cert-file',
  },
  peerTrustedCaFile: {
    flags: '--peer-trusted-ca-file <file>',
    setting: ['peerTls', 'trustedCaFile'],
    about: 'CA certificates for verifying peer certificates',
  },
  peerCrlFile: {
    flags: '--peer-crl-file <file>',
    setting: ['peerTls', 'crlFile'],
    about: 'revocation list for peer certificates',
  },
  peerCertAllowedCn: {
    flags: '--peer-cert-allowed-cn <name>',
    setting: ['peerTls', 'allowedCn'],
    about: 'required common name (CN) of peer certificates',
  },
  peerCertAllowedHostname: {
    flags: '--peer-cert-allowed-hostname <host>',
    setting: ['peerTls', 'allowedHostname'],
    about: 'host name for which peer certificates must be valid',
  },
  durability: {
    flags: '--durability <mode>',
    setting: ['storage', 'durability'],
    about: 'durability mode: fsync (default), os or relaxed',
  },
  tree: {
    flags: '--tree <kind>',
    setting: ['storage', 'tree'],
    about: 'storage engine: tables (default) or rocksdb',
  },
  logLevel: {
    flags: '--log-level <level>',
    setting: ['node', 'logLevel'],
    about: 'log level: silent, fatal, error, warn, info, debug or trace',
  },
  logFormat: {
    flags: '--log-format <form>',
    setting: ['log', 'format'],
    about: 'log format: text or json (default: text on a terminal, otherwise json)',
  },
  auditDir: {
    flags: '--audit-dir <directory>',
    setting: ['audit', 'directory'],
    about: 'directory for the audit log (docs/operations/security.md)',
  },
  probeListen: {
    flags: '--probe-listen <host:port>',
    setting: ['probes', 'listen'],
    about:
      'additional listen address for /livez, /readyz, /startupz and /metrics, without TLS or authentication',
  },
  listenMetricsUrls: {
    flags: '--listen-metrics-urls <url>',
    setting: ['probes', 'listen'],
    about: "listen address for probes and metrics in etcd's syntax: http://HOST:PORT",
  },
} as const satisfies Record<string, SettingOption>;

type OptionName = keyof typeof OPTIONS;

export type SettingOptions = ConfigFlag & {
  readonly [Name in OptionName]?: (typeof OPTIONS)[Name]['flags'] extends `${string}]`
    ? string | boolean
    : string;
};

export const settingOfFlag = (flag: string): SettingOption['setting'] | undefined =>
  Object.values(OPTIONS).find(({ flags }) => flags.startsWith(`${flag} `))?.setting;

export function withSettingOptions(command: Command): Command {
  const about =
    'JSON or YAML configuration file; KVORUM_... variables override it, and options override both';
  command.addOption(new Option('--config <file>', about).env(CONFIG_VARIABLE));
  for (const { flags, about } of Object.values(OPTIONS)) command.option(flags, about);
  command.option(
    '--peer-client-cert-auth [bool]',
    'ignored, accepted for etcd compatibility: with TLS, nodes always verify peer certificates',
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
  const { environmentSettings, effectiveSettings, unknownVariables } = await import(
    './effective_settings.ts'
  );
  const unknown = unknownVariables(process.env);
  if (unknown.length > 0) throw new KvError('CONFIG_INVALID', unknown.join('; '));
  sources.push(environmentSettings(process.env), optionSettings(options));
  const settings = effectiveSettings(sources);
  if (certsDir === undefined) return settings;
  const { folderSettings } = await import('./folder_settings.ts');
  return effectiveSettings([await folderSettings(certsDir, settings.config, node), ...sources]);
}

/** Validates the flags by themselves. @throws KvError CONFIG_INVALID */
export async function checkOptions(options: SettingOptions): Promise<void> {
  const { effectiveSettings } = await import('./effective_settings.ts');
  effectiveSettings([optionSettings(options)]);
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
  new Option('--config <file>', "the node's configuration file, for its storage and limits sections").env(
    CONFIG_VARIABLE,
  );

/** @throws KvError CONFIG_INVALID */
export async function offlineConfig({ config: file }: ConfigFlag, tree = 'tables'): Promise<OfflineConfig> {
  const { config, given } = await readSettings({ tree, ...(file === undefined ? {} : { config: file }) });
  return { ...config, limitsAreKnown: file !== undefined || given.limits !== undefined };
}
