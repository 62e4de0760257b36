/**
 * Resolves object store credentials like the AWS tools: from the environment, then the profile, then the
 * services of a container (service_credentials.ts).
 *
 * Invariants:
 * - A credential service is contacted only if the environment or the profile configures it.
 * - A source that is configured and fails is an error. The next source would be another identity.
 * - Secrets never appear in messages.
 * - Temporary credentials are refreshed in the background, and used until they expire.
 */
import { KvError } from '../../foundation/errors.ts';
import { OF_TARGET } from '../archive/archive_target.ts';
import {
  type Environment,
  endpointOf,
  envValue,
  profileOf,
  profileSettings,
  type Settings,
} from './aws_settings.ts';
import type { S3Credentials } from './http_exchange.ts';
import {
  assumeRole,
  type CredentialContext,
  fromContainer,
  fromProcess,
  makeCredentials,
} from './service_credentials.ts';

/** Temporary credentials are refreshed this long before they expire. */
const REFRESH_MARGIN_MS = 5 * 60_000;
/** The least time between two refreshes in the background. */
const REFRESH_PAUSE_MS = 10_000;
/** How often credentials without an expiry time are read again to pick up rotated keys. */
const REREAD_MS = 60_000;
const UNSUPPORTED_SETTINGS = ['mfa_serial', 'sso_session', 'sso_start_url', 'login_session'];

export class CredentialSource {
  readonly #context: CredentialContext;
  #cached: S3Credentials | undefined;
  #validUntilMs = 0;
  #refreshAtMs = 0;
  #refreshing: Promise<S3Credentials> | undefined;

  constructor(context: CredentialContext) {
    this.#context = context;
  }

  /** @throws KvError UNAVAILABLE, or CONFIG_INVALID if the settings have never given credentials */
  async get(): Promise<S3Credentials> {
    const nowMs = this.#context.clock.wallMs();
    if (this.#cached === undefined || nowMs >= this.#validUntilMs) return this.#refresh();
    if (nowMs >= this.#refreshAtMs) {
      this.#refreshAtMs = nowMs + REFRESH_PAUSE_MS;
      // A failure that lasts until the credentials expire is reported then.
      this.#refresh().catch(() => undefined);
    }
    return this.#cached;
  }

  /** Makes the next call resolve the credentials again. */
  expire(): void {
    this.#validUntilMs = 0;
  }

  #refresh(): Promise<S3Credentials> {
    this.#refreshing ??= this.#resolve().finally(() => {
      this.#refreshing = undefined;
    });
    return this.#refreshing;
  }

  async #resolve(): Promise<S3Credentials> {
    const credentials = await resolveCredentials(this.#context).catch((cause: unknown) => {
      if (this.#cached === undefined || !(cause instanceof KvError)) throw cause;
      // CONFIG_INVALID would end the archiver, although the file may just be half written.
      throw new KvError('UNAVAILABLE', cause.message, { details: OF_TARGET });
    });
    const nowMs = this.#context.clock.wallMs();
    const { expiresMs } = credentials;
    this.#cached = credentials;
    this.#validUntilMs = expiresMs ?? nowMs + REREAD_MS;
    this.#refreshAtMs = Math.max(
      nowMs + REFRESH_PAUSE_MS,
      (expiresMs ?? Number.POSITIVE_INFINITY) - REFRESH_MARGIN_MS,
    );
    return credentials;
  }
}

async function resolveCredentials(context: CredentialContext): Promise<S3Credentials> {
  const { env } = context;
  const credentials =
    fromVariables(env) ??
    (await fromProfile(context, profileOf(env), [])) ??
    (await fromWebIdentity(context)) ??
    (await fromContainer(context));
  if (credentials !== undefined) return credentials;
  throw new KvError(
    'CONFIG_INVALID',
    `no credentials for the object store: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or write them to ~/.aws/credentials (profile ${JSON.stringify(profileOf(env))})`,
  );
}

const fromVariables = (env: Environment): S3Credentials | undefined =>
  keysOf((name) => envValue(env, name.toUpperCase()));

function keysOf(setting: (name: string) => string | undefined): S3Credentials | undefined {
  const [accessKeyId, secretAccessKey] = [setting('aws_access_key_id'), setting('aws_secret_access_key')];
  if (accessKeyId === undefined || secretAccessKey === undefined) return undefined;
  return makeCredentials(accessKeyId, secretAccessKey, setting('aws_session_token'));
}

async function fromWebIdentity(context: CredentialContext): Promise<S3Credentials | undefined> {
  const { env } = context;
  const [tokenFile, arn] = [envValue(env, 'AWS_WEB_IDENTITY_TOKEN_FILE'), envValue(env, 'AWS_ROLE_ARN')];
  if (tokenFile === undefined || arn === undefined) return undefined;
  // Released versions send this token to AWS even if AWS_ENDPOINT_URL names an object store.
  const endpoint = envValue(env, 'AWS_ENDPOINT_URL_STS') === undefined ? undefined : endpointOf(env, 'STS');
  return assumeRole(
    context,
    { arn, endpoint, sessionName: envValue(env, 'AWS_ROLE_SESSION_NAME') },
    tokenFile,
  );
}

/** @param dependents The profiles that lead to this one through `source_profile`. */
async function fromProfile(
  context: CredentialContext,
  profile: string,
  dependents: readonly string[],
): Promise<S3Credentials | undefined> {
  const settings = profileSettings(context.env, profile);
  const keys = keysOf((name) => settings.get(name));
  const [arn, command] = [settings.get('role_arn'), settings.get('credential_process')];
  // A source's keys come before its role, so that a profile can be its own source.
  if (keys !== undefined && (arn === undefined || dependents.length > 0)) return keys;
  if (command !== undefined && arn === undefined) return fromProcess(context, profile, command);
  const unsupported = UNSUPPORTED_SETTINGS.find((name) => settings.has(name));
  if (unsupported !== undefined)
    throw profileError(
      profile,
      `${unsupported} is not supported; use a second profile with credential_process = aws configure export-credentials --profile ${profile}`,
    );
  if (arn === undefined) return undefined;
  const role = {
    ...{ arn, endpoint: endpointOf(context.env, 'STS'), sessionName: settings.get('role_session_name') },
    ...{ durationSeconds: settings.get('duration_seconds'), externalId: settings.get('external_id') },
  };
  return assumeRole(context, role, await roleSource(context, profile, settings, dependents));
}

/** Returns the credentials with which the profile's role is assumed, or the path of a web identity token. */
async function roleSource(
  context: CredentialContext,
  profile: string,
  settings: Settings,
  dependents: readonly string[],
): Promise<S3Credentials | string> {
  const allowed = ['source_profile', 'credential_source', 'web_identity_token_file'];
  const [name, other] = allowed.filter((one) => settings.has(one));
  const value =
    name === undefined ? envValue(context.env, 'AWS_WEB_IDENTITY_TOKEN_FILE') : settings.get(name);
  if (value === undefined || other !== undefined)
    throw profileError(profile, `role_arn needs exactly one of ${allowed.join(', ')}`);
  const setting = `${name} ${JSON.stringify(value)}`;
  let source: S3Credentials | undefined;
  if (name === 'source_profile') {
    if (dependents.includes(profile)) throw profileError(profile, `${setting} forms a cycle without keys`);
    source = await fromProfile(context, value, [...dependents, profile]);
  } else if (name !== 'credential_source') return value;
  else if (value === 'Environment') source = fromVariables(context.env);
  else if (value === 'EcsContainer') source = await fromContainer(context);
  else throw profileError(profile, `${setting} is not supported, allowed: Environment, EcsContainer`);
  if (source === undefined) throw profileError(profile, `${setting} has no credentials`);
  return source;
}

const profileError = (profile: string, problem: string): KvError =>
  new KvError('CONFIG_INVALID', `AWS profile ${JSON.stringify(profile)}: ${problem}`);
