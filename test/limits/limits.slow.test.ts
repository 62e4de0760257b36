/** A short round of the test at the limits (round.ts). */
// needs: nats-server
import * as assert from 'uvu/assert';
import { requireBinaries } from '../binaries.ts';
import { firstSeed, scaledBudget } from '../budget.ts';
import { killAll } from '../end_to_end/processes.ts';
import { freePorts } from '../free_ports.ts';
import { NatsServer } from '../nats/nats_server.ts';
import { test } from '../suite.ts';
import { NATS_CONFIG, PROTOCOLS } from './protocols.ts';
import { KINDS, REFUSAL, Round } from './round.ts';

const binaries = requireBinaries(['nats-server']);
const STEPS = scaledBudget(6 * KINDS.length);

if (binaries !== undefined) {
  test.after(killAll);
  test('answers like the model or refuses, within its account, when requests are at the limits', async () => {
    const nats = await NatsServer.start(binaries['nats-server'], NATS_CONFIG);
    const round = new Round({
      ...{ nats: nats.address, ports: await freePorts(3), seed: firstSeed(), scale: 0.2 },
      ...{ kinds: KINDS, stepsUnwatched: KINDS.length / 3, goesOn: (step) => step < STEPS },
    });
    await round.run().finally(() => nats.stop());

    assert.is(round.faults.join('\n'), '');
    const samples = round.samples.filter(({ kind }) => kind !== 'fill');
    for (const name of Object.keys(PROTOCOLS)) {
      const isAnswered = samples.some(({ protocol, outcome }) => protocol === name && outcome === 'answered');
      assert.ok(isAnswered, `no answer over ${name}`);
    }
    assert.ok(
      samples.some(({ outcome }) => outcome === REFUSAL),
      'no refusal',
    );
    const watchers = [...round.events.values()].filter((count) => count > 0).length;
    assert.ok(watchers >= 3, `only ${watchers} watchers had events`);
    assert.ok(
      samples.some(({ submissions }) => submissions > 0),
      'the meter misses commands',
    );
    for (const measure of ['checkVisits', 'applyVisits', 'applyCopiedBytes'] as const)
      assert.ok(
        samples.some((sample) => sample[measure] >= 1_000),
        `the meter misses ${measure}`,
      );
  });
}

test.run();
