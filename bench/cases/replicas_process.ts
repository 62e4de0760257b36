/**
 * A process of the group `replicas`, which sends a message once it is ready and runs until it is stopped.
 *
 *     ENDPOINTS write KEYS PUTS_PER_SECOND    fills the keys, and overwrites them at that rate
 *     ENDPOINTS follow PATH                   keeps a replica
 */
import { randomBytes } from 'node:crypto';
import { connect, open } from 'kvorum';
import { loadCount, makeKeys, makeValues } from '../harness/load.ts';

const TICK_MS = 5;
/** If the cluster is too slow, the rate drops, which the results show. */
const MAX_PENDING = 256;

async function write(endpoints: string[], keyCount: number, putsPerSecond: number): Promise<void> {
  const store = await connect({ endpoints, timeoutMs: 30_000 });
  const keys = makeKeys(keyCount);
  const values = makeValues(randomBytes);
  const put = (n: number) => store.put(keys[n % keyCount]!, values[n % values.length]!);
  await loadCount(MAX_PENDING, keyCount, put);
  const startedMs = performance.now();
  let pending = 0;
  let n = 0;
  setInterval(() => {
    for (const due = ((performance.now() - startedMs) * putsPerSecond) / 1_000; n < due; n++) {
      if (pending === MAX_PENDING) continue;
      pending++;
      // A failure ends the process.
      void put(n).then(() => pending--);
    }
  }, TICK_MS);
}

const [join, role, first, second] = process.argv.slice(2) as [string, string, string, string];
if (role === 'write') await write(join.split(','), Number(first), Number(second));
else await open({ path: first, join });
// The listener keeps the process alive.
process.on('disconnect', () => process.exit());
process.send!('ready');
