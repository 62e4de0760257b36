/** Tells which keys the user of a command may read, for lists that skip the others. */
import { X509Certificate } from 'node:crypto';
import { readFileSync } from 'node:fs';
import type { Store } from '../../client/types/store_types.ts';
import { compareKeys, keyAfter } from '../../foundation/record.ts';
import { type GlobalOptions, resolveCredentials, tlsOf } from '../endpoints.ts';

async function userOf(options: GlobalOptions): Promise<string | undefined> {
  const { user } = await resolveCredentials(options);
  const file = tlsOf(options)?.certFile;
  if (user !== undefined || file === undefined) return user;
  return new X509Certificate(readFileSync(file)).toLegacyObject().subject.CN?.toString();
}

/** Sorted by their starts. An empty end is beyond all keys. Returns undefined if the user is unknown. */
export async function readableRanges({ auth }: Store, options: GlobalOptions) {
  const user = await userOf(options);
  if (user === undefined) return undefined;
  const roles = await Promise.all((await auth.user(user)).roles.map((role) => auth.role(role)));
  return roles
    .flatMap(({ grants }) => grants)
    .filter(({ permission }) => permission !== 'write')
    .map(({ key, end = keyAfter(key) }) => ({ start: key, end }))
    .sort((a, b) => compareKeys(a.start, b.start));
}
