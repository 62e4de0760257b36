/**
 * Adds the user root if it is missing, and enforces rights. Running it again changes nothing.
 *
 * Invariant: a new root has no password, but only once the caller's certificate has been seen to act as root.
 */
import { randomUUID } from 'node:crypto';
import { KvError } from '../../foundation/errors.ts';
import { ROOT } from '../../kv/model/auth_types.ts';
import { type GlobalOptions, withStore } from '../endpoints.ts';

const NOT_ROOT: readonly string[] = ['USER_EMPTY', 'PERMISSION_DENIED', 'UNAUTHENTICATED'];

/** @throws KvError INVALID_ARGUMENT if enforcement would lock the caller out; it is then off again */
export async function enforceRightsWithRoot(options: GlobalOptions): Promise<void> {
  const password = randomUUID();
  const isNew = await withStore(options, async ({ auth }) => {
    if ((await auth.status()).enabled) return false;
    const isMissing = !(await auth.users()).includes(ROOT);
    if (isMissing) await auth.addUser(ROOT, password);
    await auth.grantRole(ROOT, ROOT);
    await auth.enable();
    return isMissing;
  });
  if (!isNew) return;
  try {
    await withStore(options, ({ auth }) => auth.changePassword(ROOT, undefined));
  } catch (cause) {
    if (!(cause instanceof KvError && NOT_ROOT.includes(cause.code))) throw cause;
    const { passwordFile: _, ...connection } = options;
    await withStore({ ...connection, user: `${ROOT}:${password}` }, async ({ auth }) => {
      await auth.disable();
      await auth.deleteUser(ROOT);
    });
    throw new KvError(
      'INVALID_ARGUMENT',
      'rights are not enforced, because nobody could act as root: show the certificate of root (--certs-dir) to nodes that ask for certificates',
      { cause },
    );
  }
}
