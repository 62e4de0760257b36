/**
 * `npm run harness -- limits` runs rounds, and reports the outcomes and the costliest requests. The rounds on
 * keys (round.ts) and those with two users (tenant_round.ts) get half of the time each.
 */
import { parseArgs } from 'node:util';
import { firstSeed } from '../../../support/budget.ts';
import { freePorts } from '../../../support/free_ports.ts';
import { NatsServer } from '../../../support/nats_server.ts';
import { killAll } from '../../../support/processes.ts';
import { finish, optionsOf, requireNats, TEXT, textOr } from '../programs.ts';
import { NATS_CONFIG } from './protocols.ts';
import { KINDS, REFUSAL, Round, type Sample } from './round.ts';
import { runTenantRounds } from './tenant_report.ts';

const MAX_BUSY_MS = 1_000;
const STEPS_PER_ROUND = 6 * KINDS.length;
const SCALES = [0.3, 1, 2, 5];

const { values } = parseArgs({
  options: {
    seconds: textOr(600),
    seed: textOr(firstSeed()),
    kind: { type: 'string', multiple: true },
    only: TEXT,
    help: { type: 'boolean' },
  },
});
const { numberOf, oneOf } = optionsOf(
  values,
  `limits [--seconds 600] [--seed N] [--only keys|tenants] [--kind ${KINDS.join('|')}]...`,
);
const [seconds, first] = [numberOf('seconds'), numberOf('seed')];
const kinds = values.kind?.map((name) => oneOf('kind', KINDS, name)) ?? KINDS;
const only = values.only === undefined ? values.kind && 'keys' : oneOf('only', ['keys', 'tenants']);
const partMs = (seconds * 1_000) / (only === undefined ? 2 : 1);
const tenantsPassed = only === 'keys' || (await runTenantRounds(first, partMs, MAX_BUSY_MS).finally(killAll));
if (only === 'tenants') finish(tenantsPassed ? 0 : 1);

const nats = await NatsServer.start(requireNats(), NATS_CONFIG);
const ports = await freePorts(3);
const endMs = performance.now() + partMs;
const samples: Sample[] = [];
let faults = 0;
try {
  for (let seed = first; performance.now() < endMs; seed++) {
    const goesOn = (step: number): boolean => step < STEPS_PER_ROUND && performance.now() < endMs;
    const round = new Round({
      nats: nats.address,
      ports,
      seed,
      scale: SCALES[seed % SCALES.length]!,
      kinds,
      stepsUnwatched: 2 * KINDS.length,
      goesOn,
    });
    await round.run();
    const events = [...round.events.values()].reduce((sum, count) => sum + count, 0);
    const restarts = round.restartsMs.map((ms) => `${Math.round(ms)} ms`).join(', ');
    console.log(`seed ${seed}: ${round.samples.length} requests, ${events} events, restarts: ${restarts}`);
    for (const fault of round.faults) console.log(`FAULT ${fault}`);
    samples.push(...round.samples.map((sample) => ({ ...sample, name: `seed ${seed}, ${sample.name}` })));
    faults += round.faults.length;
  }
} finally {
  await nats.stop();
  await killAll();
}

for (const group of ['protocol', 'kind'] as const) {
  const counts: Record<string, Record<string, number>> = {};
  for (const { [group]: name, outcome } of samples)
    counts[name] = { ...counts[name], [outcome]: (counts[name]?.[outcome] ?? 0) + 1 };
  console.table(counts);
}
printLargest('busyMs', 10, 'Processor time of the main thread until the answer, in ms');
printLargest('deliveryMs', 2, 'Further processor time until all watchers had their events, in ms');
printLargest('checkVisits', 2, 'Records visited outside apply');
printLargest('applyVisits', 2, 'Records visited in apply');
printLargest('applyCopiedBytes', 2, 'Bytes copied in apply');
const tooSlow = samples.filter(({ busyMs }) => busyMs > MAX_BUSY_MS).length;
const refused = samples.filter(({ outcome }) => outcome === REFUSAL).length;
console.log(
  `${samples.length} requests, ${refused} refused, ${tooSlow} above ${MAX_BUSY_MS} ms, ${faults} faults`,
);
const passed = tenantsPassed && faults === 0 && tooSlow === 0 && refused > 0 && refused < samples.length;
finish(passed ? 0 : 1);

function printLargest(
  measure: Exclude<keyof Sample, 'name' | 'protocol' | 'kind' | 'outcome'>,
  count: number,
  title: string,
): void {
  console.log(`${title}:`);
  for (const sample of samples.toSorted((a, b) => b[measure] - a[measure]).slice(0, count))
    console.log(`${String(Math.round(sample[measure])).padStart(10)} ${sample.outcome} ${sample.name}`);
}
