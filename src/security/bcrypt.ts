/** Verifies the password hashes of users who were imported from etcd. Kvorum creates no such hash. */
import { once } from 'node:events';
import { Worker } from 'node:worker_threads';

/** etcd's default is 10. Each step doubles the time, and this cost takes about a second. */
export const MAX_BCRYPT_COST = 14;
const MIN_BCRYPT_COST = 4;
const BCRYPT_HASH = /^\$2[aby]\$(\d\d)\$[./A-Za-z\d]{53}$/;

export function isBcryptHash(hash: Uint8Array): boolean {
  const cost = Number(BCRYPT_HASH.exec(Buffer.from(hash).toString('latin1'))?.[1]);
  return cost >= MIN_BCRYPT_COST && cost <= MAX_BCRYPT_COST;
}

/** REQUIRES: `isBcryptHash(hash)`. */
export async function matchesBcrypt(password: string, hash: Uint8Array): Promise<boolean> {
  const { code } = await import('./bcrypt_worker_code.js');
  const workerData = { password, hash: Buffer.from(hash).toString() };
  const [matches] = await once(new Worker(code, { eval: true, execArgv: [], workerData }), 'message');
  return matches === true;
}
