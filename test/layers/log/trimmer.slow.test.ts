/** Tests the leader's work on logs: across leaders and restarts, and when many fall due together. */
import * as assert from 'uvu/assert';
import { log } from '../../../src/layers/log.ts';
import { withLab } from '../../node/cluster_lab.ts';
import { test } from '../../support/suite.ts';
import { useVirtualTime } from '../../support/virtual_time.ts';
import { sleep, until } from '../../support/waiting.ts';
import { DAY, fill, HOUR, resumed, upTo, valuesIn } from './log_lab.ts';

useVirtualTime();

test('ends the entries in time when the leader is killed between its visits', () =>
  withLab(3, async (lab) => {
    const leader = await lab.leader();
    const events = log<number>(lab.follower(leader).store, 'events', { keepMs: 20_000 });
    const [first, last] = await fill(events, [0, 1]);
    await sleep(8_000);
    await events.append(2);
    lab.crash(leader.id);
    await sleep(11_000);
    assert.equal(await valuesIn(events), [0, 1, 2]);
    await sleep(3_000);
    assert.equal([await resumed(events, first), await resumed(events, last)], ['COMPACTED, certain', [2]]);
    await sleep(8_000);
    assert.equal(await valuesIn(events), []);
  }));

test('keeps what an append has asked for while a visit deleted its alarm', () =>
  withLab(3, async (lab) => {
    const { store } = await lab.leader();
    const [long, brief] = [HOUR, 500].map((keepMs) => log<number>(store, 'events', { keepMs }));
    let isAppending = true;
    const appending = (async () => {
      for (let n = 0; isAppending; n++) await brief!.append(n).then(() => sleep(1));
    })();
    await sleep(3_000);
    const position = await long!.append(-1);
    await sleep(3_000);
    isAppending = false;
    await appending;
    assert.equal(await brief!.retention(), { keepMs: HOUR });
    assert.is((await brief!.read({ after: position, limit: 1 })).length, 1);
  }));

test('visits a busy log with a long retention about once a minute', () =>
  withLab(1, async (lab) => {
    const { store } = await lab.leader();
    const events = log<number>(store, 'events', { keepMs: DAY });
    for (const n of upTo(600)) await events.append(n).then(() => sleep(500));
    const { version } = (await store.getEntry(['log', 'events', 'head']))!;
    assert.ok(version >= 5 && version <= 7, `${version} visits`);
  }));

test('serves other calls, and a read of each log, before it has trimmed thousands that are due', () =>
  withLab(1, async (lab) => {
    const LOGS = 10_000;
    const logIn = (store: Parameters<typeof log>[0], n: number) =>
      log<number>(store, `l${n}`, { keepMs: HOUR });
    const before = (await lab.leader()).store;
    for (const from of upTo(LOGS / 100))
      await before.transaction((tx) => {
        for (const n of upTo(100))
          logIn(before, from * 100 + n)
            .in(tx)
            .append(n);
      });
    await before.put('brief', '', { ttlMs: 2 * HOUR });
    await lab.stopNode(1);
    await lab.startNode(1, 2 * DAY);
    const { store } = await lab.leader();
    const { revision, entries } = await store.range({ prefix: 'brief' });
    assert.equal([entries, await valuesIn(logIn(store, LOGS - 1))], [[], []]);
    const written = await store.put('other', '');
    assert.ok((await store.count({ prefix: ['log'], revision: written.revision })) > 2 * LOGS);
    await until(async () => (await store.count(['log'])) === 0, 'the trimming', 60_000);
    const commands = (await store.put('other', '')).revision - revision;
    assert.ok(commands < LOGS / 40, `${commands} commands`);
  }));

test.run();
