/** Reads settings as the AWS tools do: from the environment, then from the profile in `~/.aws`. */
import { readFileSync } from 'node:fs';
import { homedir } from 'node:os';
import { join } from 'node:path';
import { KvError } from '../../foundation/errors.ts';
import { decodeTextFile } from '../../foundation/text_file.ts';

export type Environment = Readonly<Record<string, string | undefined>>;
export type Settings = ReadonlyMap<string, string>;

/** Reads an environment variable, treating an empty value as unset. */
export const envValue = (env: Environment, name: string): string | undefined =>
  env[name]?.trim() || undefined;

export const profileOf = (env: Environment): string => envValue(env, 'AWS_PROFILE') ?? 'default';

/** Defaults to `us-east-1`. Most non-AWS object stores ignore the region. */
export function regionOf(env: Environment): string {
  return (
    envValue(env, 'AWS_REGION') ??
    envValue(env, 'AWS_DEFAULT_REGION') ??
    profileSettings(env).get('region') ??
    'us-east-1'
  );
}

export const awsHost = (service: string, region: string): string =>
  `${service}.${region}.amazonaws.com${region.startsWith('cn-') ? '.cn' : ''}`;

/**
 * Returns the custom endpoint, or undefined to use AWS.
 * @throws KvError CONFIG_INVALID
 */
export function endpointOf(env: Environment, service: 'S3' | 'STS'): URL | undefined {
  const text =
    envValue(env, `AWS_ENDPOINT_URL_${service}`) ??
    envValue(env, 'AWS_ENDPOINT_URL') ??
    profileSettings(env).get('endpoint_url');
  if (text === undefined) return undefined;
  const isUrl = /^https?:\/\//i.test(text) && URL.canParse(text);
  if (isUrl) return new URL(text);
  throw new KvError(
    'CONFIG_INVALID',
    `the endpoint of the object store (AWS_ENDPOINT_URL_${service}) must be a URL: https://HOST:PORT`,
  );
}

/**
 * Returns the certificate authorities that replace Node's, or undefined if none are configured.
 * @throws KvError CONFIG_INVALID
 */
export function authoritiesOf(env: Environment): string | undefined {
  const path = envValue(env, 'AWS_CA_BUNDLE') ?? profileSettings(env).get('ca_bundle');
  if (path === undefined) return undefined;
  const pem = readText(path);
  if (pem?.includes('CERTIFICATE-----') === true) return pem;
  const problem = pem === undefined ? 'cannot be read' : 'contains no PEM certificate';
  throw new KvError('CONFIG_INVALID', `${path} (AWS_CA_BUNDLE or ca_bundle) ${problem}`);
}

/** Merges the profile's settings from both files. `credentials` overrides `config`. */
export function profileSettings(env: Environment, profile = profileOf(env)): Settings {
  const home = envValue(env, 'HOME') ?? homedir();
  const config = envValue(env, 'AWS_CONFIG_FILE') ?? join(home, '.aws', 'config');
  const credentials = envValue(env, 'AWS_SHARED_CREDENTIALS_FILE') ?? join(home, '.aws', 'credentials');
  return new Map([
    ...sectionOf(readText(config), [profile, `profile ${profile}`]),
    ...sectionOf(readText(credentials), [profile]),
  ]);
}

/** Returns undefined if the file is missing or unreadable. */
function readText(path: string): string | undefined {
  try {
    return decodeTextFile(readFileSync(path));
  } catch {
    // Most machines have no such file. If no credentials are found, the later error names the locations.
    return undefined;
  }
}

function sectionOf(text: string | undefined, titles: readonly string[]): Settings {
  const settings = new Map<string, string>();
  let inSection = false;
  for (const line of (text ?? '').split('\n')) {
    const title = /^\s*\[\s*(.*?)\s*\]/.exec(line)?.[1];
    if (title !== undefined) inSection = titles.includes(title.replace(/\s+/g, ' '));
    // Indented lines belong to the setting before them.
    const [, name, value] = /^([\w-]+)\s*=\s*(.*?)\s*$/.exec(line) ?? [];
    if (inSection && title === undefined && name !== undefined && value)
      settings.set(name.toLowerCase(), value);
  }
  return settings;
}
