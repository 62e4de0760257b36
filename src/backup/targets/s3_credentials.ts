/**
 * Resolves object store credentials and region like the AWS tools: from the environment, then the profile's
 * `credentials` and `config` files, then container credential services (service_credentials.ts).
 *
 * Invariants:
 * - A credential service is contacted only if the environment configures it.
 * - Secrets never appear in messages.
 * - Temporary credentials are refreshed before they expire.
 */
import { readFileSync } from 'node:fs';
import { homedir } from 'node:os';
import { join } from 'node:path';
import { KvError } from '../../errors.ts';
import { decodeTextFile } from '../../foundation/text_file.ts';
import type { Clock } from '../../ports.ts';
import { type Environment, envValue, makeCredentials, type S3Credentials } from './credential_types.ts';
import { fromContainer, fromWebIdentity } from './service_credentials.ts';

/** Temporary credentials are refreshed this long before they expire. */
const REFRESH_MARGIN_MS = 5 * 60_000;
/** How often the credential files are reread to pick up rotated keys. */
const REREAD_MS = 60_000;

type Settings = ReadonlyMap<string, string>;

export class CredentialSource {
  readonly #env: Environment;
  readonly #clock: Clock;
  #cached: { readonly credentials: S3Credentials; readonly untilMs: number } | undefined;

  constructor(env: Environment, clock: Clock) {
    this.#env = env;
    this.#clock = clock;
  }

  /** @throws KvError CONFIG_INVALID if no credentials are found. The message says where to set them. */
  async get(signal: AbortSignal): Promise<S3Credentials> {
    const nowMs = this.#clock.wallMs();
    if (this.#cached !== undefined && nowMs < this.#cached.untilMs) return this.#cached.credentials;
    const credentials =
      fromVariables(this.#env) ??
      fromFiles(this.#env) ??
      (await fromWebIdentity(this.#env, regionOf(this.#env), signal)) ??
      (await fromContainer(this.#env, signal));
    if (credentials === undefined) throw noCredentials(this.#env);
    const untilMs =
      credentials.expiresMs === undefined ? nowMs + REREAD_MS : credentials.expiresMs - REFRESH_MARGIN_MS;
    this.#cached = { credentials, untilMs };
    return credentials;
  }
}

/** Defaults to `us-east-1`. Most non-AWS object stores ignore the region. */
export function regionOf(env: Environment): string {
  return (
    envValue(env, 'AWS_REGION') ??
    envValue(env, 'AWS_DEFAULT_REGION') ??
    profileSettings(env).get('region') ??
    'us-east-1'
  );
}

/**
 * Returns the custom endpoint, or undefined to use AWS.
 * @throws KvError CONFIG_INVALID
 */
export function endpointOf(env: Environment): URL | undefined {
  const text =
    envValue(env, 'AWS_ENDPOINT_URL_S3') ??
    envValue(env, 'AWS_ENDPOINT_URL') ??
    profileSettings(env).get('endpoint_url');
  if (text === undefined) return undefined;
  const isUrl = /^https?:\/\//i.test(text) && URL.canParse(text);
  if (isUrl) return new URL(text);
  throw new KvError(
    'CONFIG_INVALID',
    'the endpoint of the object store (AWS_ENDPOINT_URL_S3) must be a URL: https://HOST:PORT',
  );
}

function fromVariables(env: Environment): S3Credentials | undefined {
  const accessKeyId = envValue(env, 'AWS_ACCESS_KEY_ID');
  const secretAccessKey = envValue(env, 'AWS_SECRET_ACCESS_KEY');
  if (accessKeyId === undefined || secretAccessKey === undefined) return undefined;
  return makeCredentials(accessKeyId, secretAccessKey, envValue(env, 'AWS_SESSION_TOKEN'));
}

function fromFiles(env: Environment): S3Credentials | undefined {
  const settings = profileSettings(env);
  const accessKeyId = settings.get('aws_access_key_id');
  const secretAccessKey = settings.get('aws_secret_access_key');
  if (accessKeyId === undefined || secretAccessKey === undefined) return undefined;
  return makeCredentials(accessKeyId, secretAccessKey, settings.get('aws_session_token'));
}

const profileOf = (env: Environment): string => envValue(env, 'AWS_PROFILE') ?? 'default';

/** Merges the profile's settings from both files. `credentials` overrides `config`. */
function profileSettings(env: Environment): Settings {
  const profile = profileOf(env);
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

function noCredentials(env: Environment): KvError {
  return new KvError(
    'CONFIG_INVALID',
    `no credentials for the object store: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or write them to ~/.aws/credentials (profile ${JSON.stringify(profileOf(env))})`,
  );
}
