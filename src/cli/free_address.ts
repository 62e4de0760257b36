/** Checks whether a local address is available for listening. */
import { createServer } from 'node:net';
import { KvError } from '../foundation/errors.ts';

export async function isFree(address: string): Promise<boolean> {
  return mustBeFree(address).then(
    () => true,
    () => false,
  );
}

/** @throws KvError UNAVAILABLE */
export function mustBeFree(address: string): Promise<void> {
  const colon = address.lastIndexOf(':');
  return new Promise((resolve, reject) => {
    const probe = createServer();
    probe.once('error', (cause) => {
      reject(new KvError('UNAVAILABLE', `cannot listen on ${address}: ${cause.message}`, { cause }));
    });
    probe.listen(Number(address.slice(colon + 1)), address.slice(0, colon), () =>
      probe.close(() => resolve()),
    );
  });
}
