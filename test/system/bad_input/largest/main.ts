/**
 * `npm run harness -- limits` runs rounds, and reports the outcomes and the costliest requests. The rounds on
 * keys (round.ts) and those with two users (tenant_round.ts) get half of the time each.
 */
import { parseArgs } from 'node:util';
import { findBinary } from '../../../support/binaries.ts';
import { firstSeed } from '../../../support/budget.ts';
import { freePorts } from '../../../support/free_ports.ts';
import { NatsServer } from '../../../support/nats_server.ts';
import { killAll } from '../../../support/processes.ts';
import { NATS_CONFIG } from './protocols.ts';
import { KINDS, REFUSAL, Round, type Sample } from './round.ts';
import { runTenantRounds } from './tenant_report.ts';

const MAX_BUSY_MS = 1_000;
const STEPS_PER_ROUND = 6 * KINDS.length;
const SCALES = [0.3, 1, 2, 5];

const text = (byDefault: number) => ({ type: 'string', default: String(byDefault) }) as const;
const { values } = parseArgs({
  options: {
    seconds: text(600),
    seed: text(firstSeed()),
    kind: { type: 'string', multiple: true },
    only: { type: 'string' },
    help: { type: 'boolean' },
  },
});
const [seconds, first] = (['seconds', 'seed'] as const).map((name) => {
  if (!/^\d+$/.test(values[name])) throw new Error(`--${name} is ${values[name]}, allowed: a whole number`);
  return Number(values[name]);
}) as [number, number];
const kinds = (values.kind ?? KINDS).map((name) => {
  const kind = KINDS.find((one) => one === name);
  if (kind === undefined) throw new Error(`--kind is ${name}, allowed: ${KINDS.join(', ')}`);
  return kind;
});
if (values.help) {
  console.log(
    `usage: npm run harness -- limits [--seconds 600] [--seed N] [--only keys|tenants] [--kind ${KINDS.join('|')}]...`,
  );
  process.exit(0);
}
const { only = values.kind && 'keys' } = values;
if (![undefined, 'keys', 'tenants'].includes(only))
  throw new Error(`--only is ${only}, allowed: keys, tenants`);
const partMs = (seconds * 1_000) / (only === undefined ? 2 : 1);
const tenantsPassed = only === 'keys' || (await runTenantRounds(first, partMs, MAX_BUSY_MS).finally(killAll));
if (only === 'tenants') {
  console.log(tenantsPassed ? '1 passed, 0 failed' : '0 passed, 1 failed');
  process.exit(tenantsPassed ? 0 : 1);
}

const natsBinary = findBinary('nats-server');
if (natsBinary === undefined) throw new Error('this test needs nats-server: apt-get install nats-server');

const nats = await NatsServer.start(natsBinary, NATS_CONFIG);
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
console.log(passed ? '1 passed, 0 failed' : '0 passed, 1 failed');
process.exitCode = passed ? 0 : 1;

function printLargest(
  measure: Exclude<keyof Sample, 'name' | 'protocol' | 'kind' | 'outcome'>,
  count: number,
  title: string,
): void {
  console.log(`${title}:`);
  for (const sample of samples.toSorted((a, b) => b[measure] - a[measure]).slice(0, count))
    console.log(`${String(Math.round(sample[measure])).padStart(10)} ${sample.outcome} ${sample.name}`);
}
