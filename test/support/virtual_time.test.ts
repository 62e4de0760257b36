/** Tests the virtual time that the cluster tests rely on. */
import * as assert from 'uvu/assert';
import { thrownBy } from './outcomes.ts';
import { test } from './suite.ts';
import { blockFor, testPorts, useVirtualTime } from './virtual_time.ts';
import { sleep, until } from './waiting.ts';

useVirtualTime();
const { clock, timers } = testPorts;

test('virtual timers fire exactly at their deadlines, in order, until cancelled', async () => {
  const startMs = clock.monotonicMs();
  const ran: string[] = [];
  const note = (name: string) => () => ran.push(`${name} ${clock.monotonicMs() - startMs}`);
  timers.after(15, note('first'));
  timers.after(15, note('second'));
  timers.after(5, note('cancelled')).cancel();
  const interval = timers.every(10, note('interval'));
  await sleep(25);
  interval.cancel();
  await sleep(25);
  assert.equal(ran, ['interval 10', 'first 15', 'second 15', 'interval 20']);
});

test('waiting in virtual time fails at the time limit when the condition never holds', async () => {
  assert.match(String(await thrownBy(until(() => false, 'a leader', 100))), 'not within 100 ms: a leader');
});

test('blocking advances the virtual clock immediately and delays timers that become due', async () => {
  const startMs = clock.monotonicMs();
  const ranAtMs: number[] = [];
  timers.after(5, () => ranAtMs.push(clock.monotonicMs() - startMs));
  blockFor(20);
  assert.equal([clock.monotonicMs() - startMs, ranAtMs], [20, []]);
  await sleep(1);
  assert.equal(ranAtMs, [20]);
});

test.run();
