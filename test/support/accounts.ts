/** The accounts with which tests enable authentication. */
import type { Store } from '../../src/client/types/store_types.ts';

/** Adds the user root, and enables authentication. */
export async function enableRoot({ auth }: Pick<Store, 'auth'>, password: string): Promise<void> {
  await auth.addUser('root', password);
  await auth.grantRole('root', 'root');
  await auth.enable();
}

/** Enables authentication with two users: root, and app with read-write access to `app/`. */
export async function enableRootAndApp({ auth }: Pick<Store, 'auth'>, password: string): Promise<void> {
  await auth.addRole('app');
  await auth.grant('app', 'readwrite', { prefix: 'app/' });
  await auth.addUser('app', password);
  await auth.grantRole('app', 'app');
  await enableRoot({ auth }, password);
}
