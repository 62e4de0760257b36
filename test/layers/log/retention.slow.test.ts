/** Tests when the entries of a log end, and what its readers learn of that. */
import * as assert from 'uvu/assert';
import { open } from '../../../src/index.ts';
import { openLog } from '../../../src/layers/log/open_log.ts';
import { log } from '../../../src/layers/log.ts';
import { rejects } from '../../support/outcomes.ts';
import { test } from '../../support/suite.ts';
import {
  appendWithTtl,
  consumed,
  DAY,
  fill,
  HOUR,
  MINUTE,
  resumed,
  sectionsOf,
  upTo,
  valuesIn,
} from './log_lab.ts';

const FOR_EVER = { keepMs: Number.POSITIVE_INFINITY };
type Store = Awaited<ReturnType<typeof open>>;
const logOf = (store: Store, keepMs: number, maxEntries?: number) =>
  log<number>(store, 'events', { keepMs, maxEntries });

function withStore(title: string, run: (store: Store) => Promise<void>): void {
  test(title, async () => {
    await using store = await open({ memory: true, config: { limits: { maxDeleteRangeKeys: 1_000 } } });
    await run(store);
  });
}

for (const keepMs of [20_000, HOUR, 30 * DAY])
  withStore(`ends an entry after ${keepMs} ms, late by at most 1/32 and a second`, async (store) => {
    const [events, stepMs] = [logOf(store, keepMs), keepMs / 200];
    const startMs = Date.now();
    for (const step of upTo(450)) {
      await events.append(step);
      await store.advanceTime(stepMs);
      const [oldest] = await valuesIn(events, { limit: 1 });
      const ageMs = (step + 1 - oldest!) * stepMs;
      // The store's clock also runs by itself.
      if (oldest! > 0) assert.ok(ageMs + stepMs + Date.now() - startMs >= keepMs, `early: ${ageMs}`);
      assert.ok(ageMs <= keepMs * (1 + 1 / 32) + 1_000, `late: ${ageMs}`);
    }
    assert.ok((await store.get(['log', 'events', 'head']))!.length < 10_000);
  });

withStore('fails exactly the readers that have missed an entry', async (store) => {
  const events = logOf(store, HOUR);
  const [first, last] = await fill(events, [0, 1]);
  await store.advanceTime(8 * HOUR);
  assert.equal([await resumed(events, first), await resumed(events, last)], ['COMPACTED, certain', []]);
  await events.append(2);
  assert.equal(await resumed(events, last), [2]);
  await rejects(Array.fromAsync(events.follow({ after: first })), 'COMPACTED');
  assert.is(await resumed(events, `${'9'.repeat(16)}-000000`), 'COMPACTED, uncertain');
});

withStore('keeps all entries by the longest retention that one of them has asked for', async (store) => {
  await logOf(store, HOUR).append(0);
  await store.advanceTime(59 * MINUTE);
  await logOf(store, DAY).append(1);
  await store.advanceTime(20 * HOUR);
  const brief = logOf(store, 1_000, 1);
  await brief.append(2);
  await store.advanceTime(HOUR);
  assert.equal([await valuesIn(brief), await brief.retention()], [[0, 1, 2], { keepMs: DAY }]);
  await store.advanceTime(4 * HOUR);
  assert.equal([await valuesIn(brief), await brief.retention()], [[], { keepMs: 1_000, maxEntries: 1 }]);
});

withStore('applies a stored length within a second, whatever the writers ask for', async (store) => {
  const events = logOf(store, DAY);
  await events.setRetention({ ...FOR_EVER, maxEntries: 2 });
  for (const round of upTo(3)) {
    await store.advanceTime(5_000);
    await fill(events, [0, 1, 2, round]);
    await store.advanceTime(1_100);
    assert.equal(await valuesIn(events), [2, round]);
  }
  await store.advanceTime(2 * DAY);
  assert.equal([await valuesIn(events), await events.retention()], [[2, 2], { ...FOR_EVER, maxEntries: 2 }]);
  await events.setRetention(null);
  await store.advanceTime(1_100);
  assert.equal(await valuesIn(events), []);
});

withStore('ends the old entries of a log without a limit when it gets one', async (store) => {
  const events = log<number>(store, 'events', FOR_EVER);
  for (const day of upTo(100)) await events.append(day).then(() => store.advanceTime(DAY));
  await events.setRetention({ keepMs: 20.5 * DAY });
  await store.advanceTime(10);
  const { length } = await valuesIn(events);
  assert.ok(length >= 20 && length <= 26, `${length} entries`);
});

withStore('trims more entries than one command takes', async (store) => {
  const events = logOf(store, DAY, 3);
  await store.transaction((tx) => {
    for (const n of upTo(3_500)) events.in(tx).append(n);
  });
  await store.advanceTime(1_100);
  assert.equal([await valuesIn(events), await events.lag('c')], [[3_497, 3_498, 3_499], 3]);
});

withStore('returns to its length after entries were deleted by hand', async (store) => {
  const events = logOf(store, DAY, 10);
  const positions = await fill(events, upTo(10));
  await store.advanceTime(1_100);
  for (const position of positions.slice(2, 8))
    await store.delete(['log', 'events', 'entry', ...position.split('-')]);
  for (const n of upTo(30)) await events.append(n).then(() => store.advanceTime(1_100));
  assert.equal(await valuesIn(events), upTo(30).slice(20));
});

withStore('keeps few keys and marks when every append asks for another retention', async (store) => {
  for (const round of upTo(3)) {
    await Promise.all(upTo(1_200).map((n) => logOf(store, DAY - 2_000 * round - n).append(n)));
    await store.advanceTime(2 * MINUTE);
  }
  assert.equal(
    [await store.count(['log', 'events', 'trim']), await logOf(store, 1).retention()],
    [1, { keepMs: DAY }],
  );
});

withStore('forgets an empty log after 12 hours, unless it has a consumer or a retention', async (store) => {
  const [plain, read, ruled] = ['plain', 'read', 'ruled'].map((name) =>
    log<number>(store, name, { keepMs: MINUTE }),
  );
  const [position] = await Promise.all([plain!, read!, ruled!].map((events) => events.append(0)));
  await Promise.all([consumed(read!), ruled!.setRetention({ keepMs: MINUTE })]);
  await store.advanceTime(11 * HOUR);
  assert.equal(await resumed(plain!, position), []);
  await store.advanceTime(2 * HOUR);
  assert.is(await resumed(plain!, position), 'COMPACTED, uncertain');
  assert.equal(await Promise.all(['plain', 'read', 'ruled'].map((name) => sectionsOf(store, name))), [
    [],
    ['consumer', 'count', 'head'],
    ['count', 'head', 'rules'],
  ]);
});

for (const length of [3, 5_000])
  withStore(`drops a log of ${length} entries, after the appends before`, async (store) => {
    const events = logOf(store, HOUR);
    await events.setRetention({ keepMs: DAY });
    const first = await events.append(0);
    await consumed(events);
    await store.transaction((tx) => {
      for (const n of upTo(length - 2)) events.in(tx).append(n);
    });
    await store.advanceTime(2 * MINUTE);
    await Promise.all([events.append(0), events.drop()]);
    assert.equal(await sectionsOf(store, 'events'), []);
    await events.append(7);
    assert.equal([await resumed(events, first), await valuesIn(events)], ['COMPACTED, uncertain', [7]]);
  });

withStore(
  'tells a consumer how many entries it has missed, and leaves them out of its lag',
  async (store) => {
    const events = logOf(store, HOUR);
    await events.append(0);
    await consumed(events);
    await fill(events, [1, 2, 3]);
    await store.advanceTime(2 * HOUR);
    await fill(events, [4, 5]);
    assert.equal([await events.lag('c'), await consumed(events)], [2, { values: [4, 5], missed: [3] }]);
  },
);

withStore('ends entries with a TTL by that, and records their ends', async (store) => {
  const events = logOf(store, MINUTE);
  const positions: string[] = [];
  for (const [value, ttlMs] of [5 * HOUR, MINUTE, 5 * HOUR].entries())
    positions.push(await appendWithTtl(store, 'events', value, ttlMs));
  await events.append(3);
  await store.advanceTime(HOUR);
  assert.equal([await valuesIn(events), await events.retention()], [[0, 2, 3], FOR_EVER]);
  assert.equal(
    [await resumed(events, positions[0]), await resumed(events, positions[2])],
    ['COMPACTED, certain', [3]],
  );
  await store.advanceTime(5 * HOUR);
  assert.equal(await valuesIn(events), []);
});

withStore('keeps what an older client appends for as long as it has asked', async (store) => {
  const events = logOf(store, HOUR);
  await events.append(0);
  await store.advanceTime(10 * MINUTE);
  await appendWithTtl(store, 'events', 1, 10 * MINUTE);
  await store.advanceTime(2 * HOUR);
  assert.equal(await valuesIn(events), []);
  await appendWithTtl(store, 'events', 2, DAY);
  await events.append(3);
  await store.advanceTime(23 * HOUR);
  assert.equal(await valuesIn(events), [2, 3]);
  await store.advanceTime(2 * HOUR);
  assert.equal(await valuesIn(events), []);
});

withStore('keeps older entries without a TTL until a retention is stored', async (store) => {
  await appendWithTtl(store, 'events', 0);
  const events = logOf(store, MINUTE);
  await events.append(1);
  await store.advanceTime(DAY);
  assert.equal(await valuesIn(events), [0, 1]);
  await events.setRetention({ keepMs: MINUTE });
  await store.advanceTime(10);
  assert.equal(await valuesIn(events), []);
});

withStore('leaves other keys below a log to their own TTLs', async (store) => {
  await logOf(store, MINUTE).append(0);
  await store.put(['log', 'events', 'trim', 'mine'], '', { ttlMs: 2 * DAY });
  await store.put(['log', 'app', 'entry', 'one'], '', { ttlMs: MINUTE });
  await store.advanceTime(DAY);
  assert.equal([await sectionsOf(store, 'events'), await sectionsOf(store, 'app')], [['trim'], []]);
});

withStore(
  'shows a log to an operator, whose appends take the retention of the newest entries',
  async (store) => {
    const opened = openLog(store, 'events');
    assert.is(await opened.stats(), undefined);
    await rejects(opened.append(Buffer.from('0')), 'INVALID_ARGUMENT');
    const events = logOf(store, HOUR);
    const [, position] = await fill(events, [0, 1]);
    await consumed(events);
    await store.advanceTime(30 * MINUTE);
    await opened.append(Buffer.from('2'));
    await store.advanceTime(35 * MINUTE);
    const consumers = [{ name: 'c', position, lag: 1 }];
    assert.equal(await opened.stats(), { length: 1, retention: { keepMs: HOUR }, consumers });
  },
);

test.run();
