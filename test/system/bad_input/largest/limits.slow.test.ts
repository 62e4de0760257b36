/** A short round of each test at the limits (round.ts, tenant_round.ts). */
// needs: nats-server
import * as assert from 'uvu/assert';
import { requireBinaries } from '../../../support/binaries.ts';
import { firstSeed } from '../../../support/budget.ts';
import { freePorts } from '../../../support/free_ports.ts';
import { NatsServer } from '../../../support/nats_server.ts';
import { killAll } from '../../../support/processes.ts';
import { test } from '../../../support/suite.ts';
import { NATS_CONFIG, PROTOCOLS } from './protocols.ts';
import { KINDS, REFUSAL, Round } from './round.ts';
import { DRIVEN_ROUTES, DRIVERS } from './route_drivers.ts';
import { gapsOfTenants, TenantRound } from './tenant_round.ts';

const binaries = requireBinaries(['nats-server']);
const MAX_STEPS = 6 * KINDS.length;
const MIN_STEPS = process.env['KVORUM_FULL'] === '1' ? MAX_STEPS : KINDS.length;

/** Returns what the round has yet to show. */
function gapsOf(round: Round): string[] {
  const gaps: string[] = [];
  const samples = round.samples.filter(({ kind }) => kind !== 'fill');
  for (const name of Object.keys(PROTOCOLS))
    if (!samples.some(({ protocol, outcome }) => protocol === name && outcome === 'answered'))
      gaps.push(`no answer over ${name}`);
  if (!samples.some(({ outcome }) => outcome === REFUSAL)) gaps.push('no refusal');
  const watchers = [...round.events.values()].filter((count) => count > 0).length;
  if (watchers < 3) gaps.push(`only ${watchers} watchers had events`);
  if (!samples.some(({ submissions }) => submissions > 0)) gaps.push('the meter misses commands');
  for (const measure of ['checkVisits', 'applyVisits', 'applyCopiedBytes'] as const)
    if (!samples.some((sample) => sample[measure] >= 1_000)) gaps.push(`the meter misses ${measure}`);
  return gaps;
}

test.after(killAll);

test('has a driver for every route of queues and collections', () => {
  const drivers = Object.values(DRIVERS).flatMap((byRoute) => Object.keys(byRoute));
  assert.equal(drivers.sort(), DRIVEN_ROUTES.map(({ operationId }) => operationId).sort());
});

test("serves a second user's queue when the first stores what it likes", async () => {
  const round = new TenantRound({
    ...{ ports: await freePorts(2), seed: firstSeed(), scale: 0.02, goesOn: () => true },
    sections: ['ready', 'active', 'dead', 'schedule', 'lapsed', 'rules', 'indexes', 'record'],
  });
  await round.run();

  assert.is(round.faults.join('\n'), '');
  assert.equal(gapsOfTenants([round]), []);
});

if (binaries !== undefined) {
  test('answers like the model or refuses, within its budget, when requests are at the limits', async () => {
    const nats = await NatsServer.start(binaries['nats-server'], NATS_CONFIG);
    const round: Round = new Round({
      ...{ nats: nats.address, ports: await freePorts(3), seed: firstSeed(), scale: 0.2 },
      ...{ kinds: KINDS, stepsUnwatched: KINDS.length / 3 },
      goesOn: (step) => step < (gapsOf(round).length > 0 ? MAX_STEPS : MIN_STEPS),
    });
    await round.run().finally(() => nats.stop());

    assert.is(round.faults.join('\n'), '');
    assert.equal(gapsOf(round), []);
  });
}

test.run();
