/** Tests how many requests a connection may start in a turn of the event loop. */
import * as assert from 'uvu/assert';
import { RequestPace } from '../../src/api/admission/request_pace.ts';
import { nextTurn } from '../../src/foundation/pacing/turns.ts';
import { test } from '../support/suite.ts';
import { TestTime } from '../support/test_time.ts';

test('starts more requests per event loop turn while they are fast, and fewer once they are slow', async () => {
  const time = new TestTime();
  let resume = (): void => undefined;
  const pace = new RequestPace(time.ports(), () => resume());
  const startedInTurns = async (turns: number, msEach: number): Promise<number[]> => {
    const counts: number[] = [];
    while (counts.length < turns) {
      let count = 0;
      for (; !pace.isSpent; count++) pace.spend();
      // As the work of a request that continues after its start.
      time.nowMs += count * msEach;
      await new Promise<void>((resolve) => (resume = resolve));
      counts.push(count);
    }
    return counts;
  };
  assert.equal(await startedInTurns(8, 0), [32, 64, 128, 256, 512, 1_024, 2_048, 2_048]);
  assert.equal(await startedInTurns(3, 0.25), [2_048, 100, 100]);
  assert.equal(await startedInTurns(3, 10), [100, 32, 32]);
});

test('never splits the batches of a client that sends a part of the allowance in each turn', async () => {
  const time = new TestTime();
  const ports = time.ports();
  const pace = new RequestPace(ports, () => undefined);
  const counts: number[] = [];
  while (counts.length < 40) {
    let count = 0;
    for (; count < 100 && !pace.isSpent; count++) pace.spend();
    counts.push(count);
    time.nowMs += 8;
    await nextTurn(ports.timers);
  }
  assert.equal(counts, [32, 64, ...Array(38).fill(100)]);
});

test.run();
