/** Tests that a memtable finds its newest versions without walking the range, and finds the same ones. */
import * as assert from 'uvu/assert';
import { compareKeys, compareRecords, type StoredRecord } from '../../../src/foundation/record.ts';
import { Memtable, MIN_MEMTABLE_BYTES } from '../../../src/storage/memtable/memtable.ts';
import { SeededRandom } from '../../support/random.ts';
import { test } from '../../support/suite.ts';

const keyOf = (n: number): Uint8Array => Buffer.from(String(n).padStart(5, '0'));
const nameOf = ({ key, modRevision }: StoredRecord): string => `${Buffer.from(key)}@${modRevision}`;

for (const isOrdered of [true, false])
  test(`returns the versions since a revision when puts come ${isOrdered ? 'in' : 'out of'} order`, () => {
    const random = new SeededRandom(Number(process.env['KVORUM_SEED'] ?? 1));
    const memtable = new Memtable({ sizeBytes: MIN_MEMTABLE_BYTES, defersOrder: true, build: 'debug' });
    const mem = Reflect.get(memtable, 'mem');
    const { collectAll } = mem.wasm;
    let walks = 0;
    mem.wasm = { ...mem.wasm, collectAll: (...args: number[]) => ++walks && collectAll(...args) };
    const put = (n: number, revision: number) =>
      memtable.put(keyOf(n), keyOf(revision), revision, 1, 1, 0, 0, 0n, 0);
    for (let round = 0; round < 3; round++) {
      memtable.reset();
      let revision = 1;
      for (let n = 0; n < 4_000; n++) put(n, revision);
      for (let step = 0; step < 60; step++) {
        revision++;
        const first = random.chance(0.5) ? 2_000 : random.below(3_000);
        for (let n = random.below(8); n >= 0; n--) put(first + 100 * n, revision);
        if (!isOrdered) put(4_000 + step, 1);
        const behind = random.below(random.chance(0.5) ? 4 : 70);
        const isWide = random.chance(0.5);
        const start = keyOf(random.below(isWide ? 2_000 : 4_000));
        const end = random.chance(0.3) ? undefined : keyOf(3_000 + random.below(1_000));
        const [minRevision, maxRevision] = [Math.max(2, revision - behind), revision - random.below(2)];
        const wanted = [...memtable.records()]
          .filter(
            ({ key }) => compareKeys(key, start) >= 0 && (end === undefined || compareKeys(key, end) < 0),
          )
          .filter(({ modRevision }) => modRevision >= minRevision && modRevision <= maxRevision)
          .sort(compareRecords);
        const found: StoredRecord[] = [];
        walks = 0;
        for (let more = true; more;) {
          const [limit, maxBytes] = [1 + random.below(20), 1 + random.below(200)];
          const page = memtable.versions({
            start,
            end,
            after: found.at(-1),
            minRevision,
            maxRevision,
            limit,
            maxBytes,
          });
          if (isOrdered && isWide && behind < 4 && found.length === 0) assert.is(walks, 0);
          found.push(...page.records);
          more = page.more;
          assert.is(more, found.length < wanted.length);
        }
        assert.equal(found.map(nameOf), wanted.map(nameOf));
      }
    }
  });

test.run();
