/**
 * Fetches credentials in containers, either by assuming a role with a service account token
 * (AWS_WEB_IDENTITY_TOKEN_FILE and AWS_ROLE_ARN) or from AWS_CONTAINER_CREDENTIALS_FULL_URI.
 *
 * Invariant: no request is sent unless these variables are set.
 */
import { readFileSync } from 'node:fs';
import * as z from 'zod';
import { KvError, messageOf } from '../../errors.ts';
import { decodeTextFile } from '../../foundation/text_file.ts';
import { OF_TARGET } from '../archive/archive_target.ts';
import { type Environment, envValue, makeCredentials, type S3Credentials } from './credential_types.ts';
import { elementText } from './s3_responses.ts';

const schema = z.object({
  AccessKeyId: z.string(),
  SecretAccessKey: z.string(),
  Token: z.string().optional(),
  Expiration: z.string().optional(),
});

/**
 * Returns undefined if no container credential endpoint is configured.
 * @throws KvError UNAVAILABLE
 */
export async function fromContainer(
  env: Environment,
  signal: AbortSignal,
): Promise<S3Credentials | undefined> {
  const address = envValue(env, 'AWS_CONTAINER_CREDENTIALS_FULL_URI');
  if (address === undefined) return undefined;
  return fetchCredentials('AWS_CONTAINER_CREDENTIALS_FULL_URI', async () => {
    const tokenFile = envValue(env, 'AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE');
    const token =
      tokenFile === undefined
        ? envValue(env, 'AWS_CONTAINER_AUTHORIZATION_TOKEN')
        : decodeTextFile(readFileSync(tokenFile)).trim();
    const headers: Record<string, string> = token === undefined ? {} : { authorization: token };
    const response = await fetch(address, { headers, signal, redirect: 'error' });
    if (!response.ok) throw new Error(`it answered ${response.status}`);
    return response.json();
  });
}

/**
 * Returns undefined if no web identity role is configured.
 * @throws KvError UNAVAILABLE
 */
export async function fromWebIdentity(
  env: Environment,
  region: string,
  signal: AbortSignal,
): Promise<S3Credentials | undefined> {
  const [tokenFile, role] = [envValue(env, 'AWS_WEB_IDENTITY_TOKEN_FILE'), envValue(env, 'AWS_ROLE_ARN')];
  if (tokenFile === undefined || role === undefined) return undefined;
  return fetchCredentials(`the role ${role}`, async () => {
    const body = new URLSearchParams({
      ...{ Action: 'AssumeRoleWithWebIdentity', Version: '2011-06-15', RoleArn: role },
      RoleSessionName: envValue(env, 'AWS_ROLE_SESSION_NAME') ?? 'kvorum-backup',
      WebIdentityToken: decodeTextFile(readFileSync(tokenFile)).trim(),
    });
    const address = envValue(env, 'AWS_ENDPOINT_URL_STS') ?? `https://sts.${region}.amazonaws.com/`;
    const response = await fetch(address, { method: 'POST', body, signal, redirect: 'error' });
    const xml = await response.text();
    if (!response.ok)
      throw new Error(`it answered ${response.status} ${elementText(xml, 'Code') ?? ''}`.trim());
    return {
      AccessKeyId: elementText(xml, 'AccessKeyId'),
      SecretAccessKey: elementText(xml, 'SecretAccessKey'),
      Token: elementText(xml, 'SessionToken'),
      Expiration: elementText(xml, 'Expiration'),
    };
  });
}

async function fetchCredentials(source: string, request: () => Promise<unknown>): Promise<S3Credentials> {
  try {
    const parsed = schema.parse(await request());
    const expiresMs = Date.parse(parsed.Expiration ?? '');
    return {
      ...makeCredentials(parsed.AccessKeyId, parsed.SecretAccessKey, parsed.Token),
      expiresMs: Number.isNaN(expiresMs) ? undefined : expiresMs,
    };
  } catch (cause) {
    const why = cause instanceof z.ZodError ? 'the answer holds none' : messageOf(cause);
    throw new KvError('UNAVAILABLE', `no credentials for the object store from ${source}: ${why}`, {
      details: OF_TARGET,
    });
  }
}
