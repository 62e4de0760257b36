/**
 * Fetches temporary credentials from STS, from the agent of ECS or EKS, or from a `credential_process`.
 * Every failure is UNAVAILABLE, and its message quotes no response, which may hold secrets.
 */
import { exec } from 'node:child_process';
import { readFileSync } from 'node:fs';
import * as z from 'zod';
import { KvError, messageOf } from '../../foundation/errors.ts';
import type { Clock } from '../../foundation/ports.ts';
import { decodeTextFile } from '../../foundation/text_file.ts';
import { OF_TARGET } from '../archive/archive_target.ts';
import { awsHost, type Environment, envValue, regionOf } from './aws_settings.ts';
import { type HttpRequest, type HttpResponse, type S3Credentials, signRequest } from './http_exchange.ts';
import { elementText } from './s3_responses.ts';

const ECS_AGENT = 'http://169.254.170.2/';
const TIMEOUT_MS = 30_000;
const MAX_STDERR_CHARS = 200;

export interface CredentialContext {
  readonly env: Environment;
  readonly clock: Clock;
  /** Aborts when the target is closed. */
  readonly signal: AbortSignal;
  readonly send: (request: HttpRequest) => Promise<HttpResponse>;
}

interface Role {
  readonly arn: string;
  /** The address of STS, or undefined to use AWS. */
  readonly endpoint: URL | undefined;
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

export const makeCredentials = (
  accessKeyId: string,
  secretAccessKey: string,
  sessionToken: string | undefined,
): S3Credentials => ({ accessKeyId, secretAccessKey, ...(sessionToken !== undefined && { sessionToken }) });

const readToken = (path: string): string => decodeTextFile(readFileSync(path)).trim();

/** Returns undefined if no container credential endpoint is configured. */
export async function fromContainer(context: CredentialContext): Promise<S3Credentials | undefined> {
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
export function assumeRole(
  context: CredentialContext,
  role: Role,
  source: S3Credentials | string,
): Promise<S3Credentials> {
  return fetchCredentials(context, `the role ${role.arn}`, async () => {
    const isToken = typeof source === 'string';
    const form = new URLSearchParams({
      ...{ Action: isToken ? 'AssumeRoleWithWebIdentity' : 'AssumeRole', Version: '2011-06-15' },
      ...{ RoleArn: role.arn, RoleSessionName: role.sessionName ?? 'kvorum-backup' },
    });
    if (role.durationSeconds !== undefined) form.set('DurationSeconds', role.durationSeconds);
    if (isToken) form.set('WebIdentityToken', readToken(source));
    else if (role.externalId !== undefined) form.set('ExternalId', role.externalId);
    const region = regionOf(context.env);
    const request = {
      ...{ method: 'POST', url: role.endpoint ?? new URL(`https://${awsHost('sts', region)}/`) },
      headers: { 'content-type': 'application/x-www-form-urlencoded' },
      ...{ body: Buffer.from(form.toString()), timeoutMs: TIMEOUT_MS },
    };
    const scope = { service: 'sts', region, nowMs: context.clock.wallMs() };
    const xml = await ask(context, isToken ? request : await signRequest(request, source, scope));
    return Object.fromEntries(Object.keys(schema.shape).map((tag) => [tag, elementText(xml, tag)]));
  });
}

/** Runs the command in a shell, as the AWS SDKs do. */
export function fromProcess(
  context: CredentialContext,
  profile: string,
  command: string,
): Promise<S3Credentials> {
  const { env, signal } = context;
  return fetchCredentials(context, `credential_process of profile ${JSON.stringify(profile)}`, async () => {
    const output = await new Promise<string>((resolve, reject) => {
      const options = { env, signal, timeout: TIMEOUT_MS, killSignal: 'SIGKILL', windowsHide: true } as const;
      exec(command, options, (error, stdout, stderr) => {
        if (error === null) return resolve(stdout);
        // The error's own message quotes the arguments.
        const end = error.killed
          ? `no answer within ${TIMEOUT_MS} ms`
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
    const why = isMalformed ? 'the answer holds no valid credentials' : messageOf(cause);
    throw new KvError('UNAVAILABLE', `no credentials for the object store from ${source}: ${why}`, {
      details: OF_TARGET,
    });
  }
}
