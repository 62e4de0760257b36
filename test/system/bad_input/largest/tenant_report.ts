/** Runs rounds with two users (tenant_round.ts) for some time, and judges their processor times. */
import { freePorts } from '../../../support/free_ports.ts';
import { SeededRandom } from '../../../support/random.ts';
import { gapsOfTenants, SECTIONS, TenantRound, type TenantSample } from './tenant_round.ts';

const SCALES = [0.3, 1];

/** Returns whether they have passed. */
export async function runTenantRounds(firstSeed: number, forMs: number, maxBusyMs: number): Promise<boolean> {
  const endMs = performance.now() + forMs;
  const goesOn = (): boolean => performance.now() < endMs;
  const rounds: TenantRound[] = [];
  const samples: TenantSample[] = [];
  for (let seed = firstSeed; goesOn(); seed++) {
    const random = new SeededRandom(seed);
    const sections = SECTIONS.map((section) => ({ section, rank: random.next() }))
      .sort((a, b) => a.rank - b.rank)
      .map(({ section }) => section);
    const scale = SCALES[seed % SCALES.length]!;
    const round = new TenantRound({ seed, scale, ports: await freePorts(2), sections, goesOn });
    await round.run();
    const counts = `${round.neighbourJobs} jobs of the second user, up to ${round.mostWaiting} waiting claims`;
    console.log(`seed ${seed}, two users: ${round.samples.length} requests, ${counts}`);
    for (const fault of round.faults) console.log(`FAULT ${fault}`);
    for (const sample of round.samples) samples.push({ ...sample, name: `seed ${seed}, ${sample.name}` });
    rounds.push(round);
  }
  const table: Record<string, { answered: number; refused: number; maxMs: number }> = {};
  for (const { operation, outcome, busyMs } of samples) {
    table[operation] ??= { answered: 0, refused: 0, maxMs: 0 };
    const row = table[operation];
    row[outcome === 'answered' ? 'answered' : 'refused']++;
    row.maxMs = Math.max(row.maxMs, Math.round(busyMs));
  }
  console.table(table);
  const judged = samples.sort((a, b) => b.busyMs / b.allowance - a.busyMs / a.allowance);
  const tooSlow = judged.filter(({ busyMs, allowance }) => busyMs > maxBusyMs * allowance).length;
  console.log('Processor time of the main thread until the answer, of the requests nearest to their limit:');
  for (const { busyMs, allowance, outcome, name } of judged.slice(0, Math.max(5, Math.min(tooSlow, 30))))
    console.log(
      `${String(Math.round(busyMs)).padStart(10)} of ${maxBusyMs * allowance} ms ${outcome} ${name}`,
    );
  const gaps = gapsOfTenants(rounds);
  for (const gap of gaps) console.log(`FAULT ${gap}`);
  const faults = rounds.reduce((sum, round) => sum + round.faults.length, gaps.length);
  console.log(`two users: ${samples.length} requests, ${tooSlow} above their limit, ${faults} faults`);
  return faults === 0 && tooSlow === 0;
}
