/** Turns authentication on, with the users root and app. The role app has no grants. */
import type { Store } from '../../../src/client/types/store_types.ts';

export const ROOT = { user: 'root', password: 'pw' };
export const APP = { user: 'app', password: 'pw' };

export async function enableAuth({ auth }: Pick<Store, 'auth'>): Promise<void> {
  await auth.addRole('app');
  for (const { user, password } of [ROOT, APP]) {
    await auth.addUser(user, password);
    await auth.grantRole(user, user);
  }
  await auth.enable();
}
