/**
 * The group `processes`: a guest of a shared store beside Redis over a Unix socket, its owner beside a store
 * that is not shared, and the takeover after `kill -9`.
 */
import type { ChildProcess } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { type OpenOptions, open } from 'kvorum';
import { loadCount, loadRound, makeValues, VALUE_BYTES } from '../harness/load.ts';
import { forkChild, rejectOnExit, stopChild } from '../harness/processes.ts';
import type { BenchOptions, Emit } from '../harness/result.ts';
import { warmUpTurns } from '../harness/warm_up.ts';
import { startRedis } from '../peers/redis.ts';
import { type Turn, takeTurns } from './applications/turns.ts';

const CALLERS = 64;
const OWNER = fileURLToPath(new URL('./shared_owner.js', import.meta.url));
const values = makeValues(randomBytes).map((value) => Buffer.from(value));

interface Peer {
  get(key: string): Promise<Uint8Array | null | undefined>;
  put(key: string, value: Buffer): Promise<unknown>;
}

export async function run(emit: Emit, options: BenchOptions): Promise<void> {
  for (const durability of ['fsync', 'os'] as const) {
    const at = (name: string): OpenOptions => ({
      path: join(options.directory, `${name}-${durability}`),
      shared: name !== 'alone',
      config: { storage: { durability } },
    });
    {
      await using owner = await open(at('owner'));
      await using alone = await open(at('alone'));
      await compare(emit, options, `owner ${durability}`, { kvorum: owner, unshared: alone });
    }
    const child = await startOwner(at('guest'));
    const server = await startRedis(options, durability);
    try {
      const redis = await server?.connect('unix socket');
      await using guest = await open(at('guest'));
      await compare(emit, options, `guest ${durability}`, { kvorum: guest, ...(redis && { redis }) });
    } finally {
      await Promise.all([stopChild(child), server?.stop()]);
    }
  }
  await measureTakeover(emit, options);
}

async function compare(
  emit: Emit,
  options: BenchOptions,
  name: string,
  peers: Record<string, Peer>,
): Promise<void> {
  const keyOf = (n: number): string => `key/${(n * 7_919) % options.keys}`;
  const put = (peer: Peer, n: number) => peer.put(keyOf(n), values[n % values.length]!);
  const get = async (peer: Peer, n: number): Promise<void> => {
    if ((await peer.get(keyOf(n)))?.length !== VALUE_BYTES) throw new Error('a value is missing');
  };
  for (const peer of Object.values(peers)) await loadCount(CALLERS, options.keys, (n) => put(peer, n));
  for (const [verb, call] of Object.entries({ get, put })) {
    const turns = Object.entries(peers).map(
      ([label, peer]): Turn => [label, () => loadRound(CALLERS, options.seconds, (n) => call(peer, n))],
    );
    await warmUpTurns('server', turns);
    await takeTurns(emit, options.rounds, `${name} ${verb} ${CALLERS}`, '1 KiB', turns);
  }
}

/** Measures from the kill to a guest's next acknowledged write. The default of `--keys` makes 100 MB. */
async function measureTakeover(emit: Emit, { directory, keys, rounds }: BenchOptions): Promise<void> {
  const timesUs: number[] = [];
  for (let round = 0; round < rounds; round++) {
    const options = { path: join(directory, `takeover-${round}`), shared: true };
    const owner = await startOwner(options);
    await using guest = await open(options);
    await loadCount(CALLERS, keys, (n) => guest.put(`key/${n}`, values[n % values.length]!));
    const startMs = performance.now();
    owner.kill('SIGKILL');
    await once(owner, 'exit');
    await guest.put('after', '', { timeoutMs: 60_000 });
    timesUs.push((performance.now() - startMs) * 1_000);
  }
  const p50Us = timesUs.sort((a, b) => a - b)[Math.floor(rounds / 2)];
  emit({ peer: 'kvorum', case: 'takeover', p50Us, note: `${Math.round((keys * VALUE_BYTES) / 1e6)} MB` });
}

async function startOwner(options: OpenOptions): Promise<ChildProcess> {
  const child = forkChild(OWNER, [JSON.stringify(options)]);
  await Promise.race([once(child, 'message'), rejectOnExit([child])]);
  return child;
}
