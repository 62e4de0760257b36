/** Token settings: which tokens a node issues and accepts, and which external issuer it trusts. */

import * as z from 'zod';
import { isError } from '../errors.ts';
import { optionalText } from './optional_text.ts';
import { secret } from './secret_text.ts';
import { PUBLIC_KEY_METHODS, parseTokenSetting } from './token_setting.ts';

const LOOPBACK = /^(localhost|127(\.\d{1,3}){3}|\[::1\])$/;

/** Splits a comma-separated list, trimming the items and dropping empty ones. */
export const splitCommaList = (text: string): string[] =>
  text
    .split(',')
    .map((word) => word.trim())
    .filter((word) => word !== '');

/** Returns whether a key location is a URL rather than a file path. */
export const isUrl = (location: string): boolean => /^[a-z][a-z0-9+.-]+:\/\//i.test(location);

export const auth = z
  .strictObject({
    token: z
      .string()
      .superRefine((value, context) => addIssueOnError(context, () => parseTokenSetting(value)))
      .default('simple')
      .describe(
        'Tokens that a node issues, in the words of etcd: `simple`, which only Kvorum can read, or `jwt,pub-key=FILE,priv-key=FILE,sign-method=ES256,ttl=10m`. With `pub-key` alone it verifies and issues none.',
      ),
    jwks: optionalText(
      'Public keys of an outside issuer whose tokens are accepted, too: the URL or the file of a JSON Web Key Set. Needs `issuer` and `audience`.',
    )
      .refine((value) => value === undefined || !isUrl(value) || isFetchable(value), {
        error: 'must be a file, an https URL, or an http URL of this machine, without a password',
      })
      .meta(secret('credentials')),
    issuer: optionalText('What these tokens must name as their issuer (`iss`).'),
    audience: optionalText('What they must be for (`aud`): one of these, separated by commas.'),
    algorithms: z
      .string()
      .refine((value) => arePublicKeyMethods(splitCommaList(value)), {
        error: `must be some of ${PUBLIC_KEY_METHODS.join(', ')}, separated by commas`,
      })
      .default('RS256,ES256')
      .describe('How they may be signed, separated by commas.'),
    userClaim: z.string().min(1).default('sub').describe('The claim that names the user.'),
    userPrefix: z
      .string()
      .default('')
      .describe('Stands before that name in the store, so that the issuer can name no other users.'),
    rolesClaim: optionalText(
      'The claim that lists roles. With it users without a password are made when they first come, and have the roles of their token that exist in the store, never `root`.',
    ),
  })
  .superRefine(({ jwks, issuer, audience }, context) => {
    if (jwks === undefined) return;
    for (const [name, value] of Object.entries({ issuer, audience }))
      if (value === undefined || splitCommaList(value).length === 0)
        context.addIssue({ code: 'custom', path: [name], message: 'must be set where auth.jwks is' });
  });

export type AuthSettings = z.infer<typeof auth>;

function addIssueOnError(context: z.RefinementCtx, read: () => unknown): void {
  try {
    read();
  } catch (error) {
    if (!isError(error)) throw error;
    context.addIssue({ code: 'custom', message: error.message });
  }
}

function isFetchable(text: string): boolean {
  if (!URL.canParse(text)) return false;
  const { protocol, hostname, username, password } = new URL(text);
  if (username !== '' || password !== '') return false;
  return protocol === 'https:' || (protocol === 'http:' && LOOPBACK.test(hostname));
}

const arePublicKeyMethods = (words: readonly string[]): boolean =>
  words.length > 0 && words.every((word) => (PUBLIC_KEY_METHODS as readonly string[]).includes(word));
