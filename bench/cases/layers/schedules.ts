/** Fires one schedule of an embedded store beside few and beside many that are not due. */
import { open } from 'kvorum';
import { queue } from 'kvorum/queue';
import { loadCount, loadRound } from '../../harness/load.ts';
import type { BenchOptions, Emit } from '../../harness/result.ts';
import { warmUpTurns } from '../../harness/warm_up.ts';
import { takeTurns } from '../applications/turns.ts';

const FEW = 100;
const CALLERS = 200;
const MINUTE_MS = 60_000;
/** Longer than all rounds advance the clock. */
const IDLE_MS = 1e12;

async function openBeside(idle: number) {
  const store = await open({ memory: true });
  const jobs = queue(store, 'reminders');
  let named = 0;
  await loadCount(CALLERS, idle, () => jobs.schedule(`user ${named++}`, {}, { everyMs: IDLE_MS }));
  await jobs.schedule('often', {}, { everyMs: MINUTE_MS });
  const fire = async (): Promise<void> => {
    await store.advanceTime(MINUTE_MS);
    await (await jobs.claim({ waitMs: MINUTE_MS }))!.ack();
  };
  return { peer: `${idle} idle`, fire, [Symbol.asyncDispose]: () => store.close() };
}

export async function measureSchedules(emit: Emit, { keys, rounds, seconds }: BenchOptions): Promise<void> {
  await using few = await openBeside(FEW);
  await using many = await openBeside(keys);
  const turns = [few, many].map(({ peer, fire }) => [peer, () => loadRound(1, seconds, fire)] as const);
  await warmUpTurns('embedded', turns);
  await takeTurns(emit, rounds, 'schedule firing', 'in memory, with its claim and acknowledgement', turns);
}
