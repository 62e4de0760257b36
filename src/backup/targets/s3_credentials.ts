/**
 * Resolves object store credentials like the AWS tools: from the environment, then the profile, then the
 * services of a container.
 *
 * Temporary credentials come from STS, from the agent of ECS or EKS, or from a `credential_process`. Every
 * failure of those is UNAVAILABLE, and its message quotes no response, which may hold secrets.
 *
 * Invariants:
 * - A credential service is contacted only if the environment or the profile configures it.
 * - A source that is configured and fails is an error. The next source would be another identity.
 * - Secrets never appear in messages.
 * - Temporary credentials are refreshed in the background, and used until they expire.
 */

import { exec } from 'node:child_process';
import { readFileSync } from 'node:fs';
import * as z from 'zod';
import { decodeTextFile } from '../../foundation/encoding/text_file.ts';
import { KvError, messageOf } from '../../foundation/errors.ts';
import type { Clock } from '../../foundation/ports.ts';
import { OF_TARGET } from '../archive/archive_target.ts';
import { stsUrl } from './aws_endpoints.ts';
import {
  elementText,
  type HttpRequest,
  type HttpResponse,
  type S3Credentials,
  signRequest,
} from './aws_http.ts';
import {
  type Environment,
  envValue,
  profileOf,
  profileSettings,
  regionOf,
  type Settings,
} from './aws_settings.ts';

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
  const endpoint = stsUrl(env, false);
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
    arn,
    endpoint: stsUrl(context.env, true),
    sessionName: settings.get('role_session_name'),
    durationSeconds: settings.get('duration_seconds'),
    externalId: settings.get('external_id'),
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

const ECS_AGENT = 'http://169.254.170.2/';
const TIMEOUT_MS = 30_000;
const MAX_STDERR_CHARS = 200;

interface CredentialContext {
  readonly env: Environment;
  readonly clock: Clock;
  /** Aborts when the target is closed. */
  readonly signal: AbortSignal;
  readonly send: (request: HttpRequest) => Promise<HttpResponse>;
}

interface Role {
  readonly arn: string;
  /** The address of STS, or undefined to use AWS. */
  readonly endpoint: URL;
  readonly sessionName: string | undefined;
  readonly durationSeconds?: string | undefined;
  readonly externalId?: string | undefined;
}

const schema = z.object({
  AccessKeyId: z.string().min(1),
  SecretAccessKey: z.string().min(1),
  Token: z.string().nullish(),
  SessionToken: z.string().nullish(),
  Expiration: z.string().nullish(),
});

const makeCredentials = (
  accessKeyId: string,
  secretAccessKey: string,
  sessionToken: string | undefined,
): S3Credentials => ({ accessKeyId, secretAccessKey, ...(sessionToken !== undefined && { sessionToken }) });

const readToken = (path: string): string => decodeTextFile(readFileSync(path)).trim();

/** Returns undefined if no container credential endpoint is configured. */
async function fromContainer(context: CredentialContext): Promise<S3Credentials | undefined> {
  const { env } = context;
  const kind = envValue(env, 'AWS_CONTAINER_CREDENTIALS_FULL_URI') === undefined ? 'RELATIVE' : 'FULL';
  const variable = `AWS_CONTAINER_CREDENTIALS_${kind}_URI`;
  const uri = envValue(env, variable);
  if (uri === undefined) return undefined;
  return fetchCredentials(context, variable, async () => {
    const tokenFile = envValue(env, 'AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE');
    const token =
      tokenFile === undefined ? envValue(env, 'AWS_CONTAINER_AUTHORIZATION_TOKEN') : readToken(tokenFile);
    const headers = token === undefined ? {} : { authorization: token };
    const url = new URL(kind === 'FULL' ? uri : `${ECS_AGENT}${uri.replace(/^\//, '')}`);
    return JSON.parse(await ask(context, { method: 'GET', url, headers, timeoutMs: TIMEOUT_MS }));
  });
}

/** @param source The credentials that sign the request, or the path of a web identity token. */
function assumeRole(
  context: CredentialContext,
  role: Role,
  source: S3Credentials | string,
): Promise<S3Credentials> {
  return fetchCredentials(context, `the role ${role.arn}`, async () => {
    const isToken = typeof source === 'string';
    const form = new URLSearchParams({
      Action: isToken ? 'AssumeRoleWithWebIdentity' : 'AssumeRole',
      Version: '2011-06-15',
      RoleArn: role.arn,
      RoleSessionName: role.sessionName ?? 'kvorum-backup',
    });
    if (role.durationSeconds !== undefined) form.set('DurationSeconds', role.durationSeconds);
    if (isToken) form.set('WebIdentityToken', readToken(source));
    else if (role.externalId !== undefined) form.set('ExternalId', role.externalId);
    const region = regionOf(context.env);
    const request = {
      method: 'POST',
      url: role.endpoint,
      headers: { 'content-type': 'application/x-www-form-urlencoded' },
      body: Buffer.from(form.toString()),
      timeoutMs: TIMEOUT_MS,
    };
    const scope = { service: 'sts', region, nowMs: context.clock.wallMs() };
    const xml = await ask(context, isToken ? request : await signRequest(request, source, scope));
    return Object.fromEntries(Object.keys(schema.shape).map((tag) => [tag, elementText(xml, tag)]));
  });
}

/** Runs the command in a shell, as the AWS SDKs do. */
function fromProcess(context: CredentialContext, profile: string, command: string): Promise<S3Credentials> {
  const { env, signal } = context;
  return fetchCredentials(context, `credential_process of profile ${JSON.stringify(profile)}`, async () => {
    const output = await new Promise<string>((resolve, reject) => {
      const options = { env, signal, timeout: TIMEOUT_MS, killSignal: 'SIGKILL', windowsHide: true } as const;
      exec(command, options, (error, stdout, stderr) => {
        if (error === null) return resolve(stdout);
        // The error's own message quotes the arguments.
        const end = error.killed
          ? `timed out after ${TIMEOUT_MS} ms`
          : `exit status ${error.code ?? error.signal}`;
        reject(new Error(`${end} ${stderr.replace(/\s+/g, ' ').slice(-MAX_STDERR_CHARS)}`.trim()));
      }).stdin?.end();
    });
    return JSON.parse(output.trim());
  });
}

async function ask({ send }: CredentialContext, request: HttpRequest): Promise<string> {
  const { status, bytes } = await send(request);
  const text = bytes.toString();
  if (status >= 300) throw new Error(`it answered ${status} ${elementText(text, 'Code') ?? ''}`.trim());
  return text;
}

async function fetchCredentials(
  { clock }: CredentialContext,
  source: string,
  request: () => Promise<unknown>,
): Promise<S3Credentials> {
  try {
    const { AccessKeyId, SecretAccessKey, Token, SessionToken, Expiration } = schema.parse(await request());
    const expiresMs = Date.parse(Expiration ?? '');
    if (expiresMs <= clock.wallMs()) throw new Error(`they expired at ${new Date(expiresMs).toISOString()}`);
    return {
      ...makeCredentials(AccessKeyId, SecretAccessKey, Token || SessionToken || undefined),
      expiresMs: Number.isNaN(expiresMs) ? undefined : expiresMs,
    };
  } catch (cause) {
    const isMalformed = cause instanceof z.ZodError || cause instanceof SyntaxError;
    const why = isMalformed ? 'the response contains no valid credentials' : messageOf(cause);
    throw new KvError('UNAVAILABLE', `no credentials for the object store from ${source}: ${why}`, {
      details: OF_TARGET,
    });
  }
}
