/** Tests the map that holds a session's results. */
import * as assert from 'uvu/assert';
import { SequenceMap } from '../../src/kv/sequence_map.ts';
import { seeded } from '../support/seeded.ts';
import { test } from '../support/suite.ts';

for (const start of [1, Number.MAX_SAFE_INTEGER - 100_000])
  test(`holds what a Map holds when sequences from ${start} arrive in order, late and with gaps`, () => {
    const random = seeded(start % 1_000);
    const [map, model] = [new SequenceMap<number>(), new Map<number, number>()];
    let [below, next] = [start, start];
    for (let step = 0; step < 20_000; step++) {
      const chance = random();
      if (chance < 0.02) {
        const to = below + Math.floor(random() * (next - below + 1));
        for (; below < to; below++) {
          assert.is(map.take(below), model.get(below));
          model.delete(below);
        }
        assert.equal(
          map.entries(),
          [...model].sort(([a], [b]) => a - b),
        );
        continue;
      }
      if (chance < 0.025) next += 3;
      const sequence = chance > 0.95 ? below + Math.floor(random() * (next - below)) : next++;
      assert.is(map.get(sequence), model.get(sequence));
      if (!model.has(sequence)) for (const one of [map, model]) one.set(sequence, step);
      assert.is(map.size, model.size);
    }
  });

test.run();
