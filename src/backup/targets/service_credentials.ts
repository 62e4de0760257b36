/**
 * Fetches credentials in containers, either by assuming a role with a service account token
 * (AWS_WEB_IDENTITY_TOKEN_FILE and AWS_ROLE_ARN) or from AWS_CONTAINER_CREDENTIALS_FULL_URI.
 *
 * Invariant: no request is sent unless these variables are set.
 */
import { readFileSync } from 'node:fs';
import * as z from 'zod';
import { KvError, messageOf } from '../../errors.ts';
import { savedText } from '../../foundation/text_file.ts';
import { type Environment, type S3Credentials, variable, withToken } from './credential_types.ts';
import { textIn } from './s3_answers.ts';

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
  const address = variable(env, 'AWS_CONTAINER_CREDENTIALS_FULL_URI');
  if (address === undefined) return undefined;
  return asked('AWS_CONTAINER_CREDENTIALS_FULL_URI', async () => {
    const tokenFile = variable(env, 'AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE');
    const token =
      tokenFile === undefined
        ? variable(env, 'AWS_CONTAINER_AUTHORIZATION_TOKEN')
        : savedText(readFileSync(tokenFile)).trim();
    const headers: Record<string, string> = token === undefined ? {} : { authorization: token };
    const answer = await fetch(address, { headers, signal, redirect: 'error' });
    if (!answer.ok) throw new Error(`it answered ${answer.status}`);
    return answer.json();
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
  const [tokenFile, role] = [variable(env, 'AWS_WEB_IDENTITY_TOKEN_FILE'), variable(env, 'AWS_ROLE_ARN')];
  if (tokenFile === undefined || role === undefined) return undefined;
  return asked(`the role ${role}`, async () => {
    const body = new URLSearchParams({
      ...{ Action: 'AssumeRoleWithWebIdentity', Version: '2011-06-15', RoleArn: role },
      RoleSessionName: variable(env, 'AWS_ROLE_SESSION_NAME') ?? 'kvorum-backup',
      WebIdentityToken: savedText(readFileSync(tokenFile)).trim(),
    });
    const address = variable(env, 'AWS_ENDPOINT_URL_STS') ?? `https://sts.${region}.amazonaws.com/`;
    const answer = await fetch(address, { method: 'POST', body, signal, redirect: 'error' });
    const xml = await answer.text();
    if (!answer.ok) throw new Error(`it answered ${answer.status} ${textIn(xml, 'Code') ?? ''}`.trim());
    return {
      AccessKeyId: textIn(xml, 'AccessKeyId'),
      SecretAccessKey: textIn(xml, 'SecretAccessKey'),
      Token: textIn(xml, 'SessionToken'),
      Expiration: textIn(xml, 'Expiration'),
    };
  });
}

async function asked(what: string, ask: () => Promise<unknown>): Promise<S3Credentials> {
  try {
    const given = schema.parse(await ask());
    const expiresMs = Date.parse(given.Expiration ?? '');
    return {
      ...withToken(given.AccessKeyId, given.SecretAccessKey, given.Token),
      expiresMs: Number.isNaN(expiresMs) ? undefined : expiresMs,
    };
  } catch (cause) {
    const why = cause instanceof z.ZodError ? 'the answer holds none' : messageOf(cause);
    throw new KvError('UNAVAILABLE', `no credentials for the object store from ${what}: ${why}`);
  }
}
