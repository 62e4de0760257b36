/** Tests that the large requests of a lease's holder wait their turn, and that its renewals do not. */

import * as assert from 'uvu/assert';
import { RejectionLog } from '../../src/api/admission/rejection_log.ts';
import { RequestBudget } from '../../src/api/admission/request_budget.ts';
import { RenewalLine } from '../../src/client/cluster/renewal_line.ts';
import { connectWith } from '../../src/client/connect_with.ts';
import { withListener } from '../api/raw_client.ts';
import { test } from '../support/suite.ts';
import { TestTime } from '../support/test_time.ts';
import { testPorts } from '../support/virtual_time.ts';
import { until } from '../support/waiting.ts';

const MIB = 1024 * 1024;

test("renews a lease while its holder's uploads wait for the node's memory", () => {
  // The budget's clock stands still, so nothing but the end of a write admits the next one.
  const limits = { limitBytes: 8 * MIB, inProgressBytes: 3 * MIB };
  const requests = new RequestBudget(limits, { ...new TestTime().ports().timers, soon: queueMicrotask });
  return withListener(
    async (listener, service) => {
      const connect = () => connectWith({ endpoints: [listener.address], timeoutMs: 60_000 }, testPorts);
      const stores = await Promise.all(Array.from({ length: 6 }, connect));
      service.leaseTtlsMs.set(7n, 60_000);
      const renewAll = () =>
        Promise.all(stores.map(async ({ leases }) => (await leases.keepAlive(7n)).close()));
      let [writes, finish] = [0, (): void => undefined];
      try {
        await renewAll();
        assert.is(listener.connections(), 6);
        await Promise.all(stores.map((store) => store.put('opens', 'a session')));
        const held = new Promise<void>((resolve) => (finish = resolve));
        service.before = (name) => (name === 'write' && ++writes > 0 ? held : undefined);
        const puts = stores.map((store, at) => store.put(`k${at}`, new Uint8Array(2 * MIB)));
        await until(() => requests.waitingCount === 5 && writes === 1, 'five uploads wait');
        await renewAll();
        assert.is(requests.waitingCount, 5);
        finish();
        await Promise.all(puts);
        assert.is(writes, 6);
      } finally {
        finish();
        await Promise.all(stores.map((store) => store.close()));
      }
      await until(() => listener.connections() === 0, 'both connections of each client close');
    },
    {},
    { requests },
  );
});

test('reads on to the renewal behind a waiting upload when the second connection is refused', () => {
  const time = new TestTime();
  const limits = { limitBytes: 16 * MIB, inProgressBytes: 3 * MIB };
  const requests = new RequestBudget(limits, { ...time.ports().timers, soon: queueMicrotask });
  const rejections = new RejectionLog(testPorts, undefined);
  return withListener(
    async (listener, service) => {
      const store = await connectWith({ endpoints: [listener.address], timeoutMs: 60_000 }, testPorts);
      service.leaseTtlsMs.set(7n, 60_000);
      const renew = async () => (await store.leases.keepAlive(7n)).close();
      let finish = (): void => undefined;
      try {
        await Promise.all([renew(), store.put('opens', 'a session')]);
        const held = new Promise<void>((resolve) => (finish = resolve));
        service.before = (name) => (name === 'write' ? held : undefined);
        const puts = ['a', 'b', 'c'].map((key) => store.put(key, new Uint8Array(2 * MIB)));
        await until(() => requests.waitingCount === 1, 'an upload waits');
        let isRenewed = false;
        void renew().then(() => (isRenewed = true));
        await until(() => rejections.counts.connections > 0, 'the second connection is refused');
        time.advance(250);
        await until(() => isRenewed, 'the renewal');
        finish();
        await Promise.all(puts);
      } finally {
        finish();
        await store.close();
      }
    },
    { maxConnections: 1 },
    { requests, rejections },
  );
});

test('keeps the second client from the first renewal after a large request until a quiet minute', async () => {
  const events: string[] = [];
  const line = new RenewalLine(() => {
    events.push('open');
    return { close: () => void events.push('close') };
  });
  const renew = () => line.renew({}, async (client) => void events.push(client ? 'second' : 'first'));
  line.note(1_000, Promise.resolve());
  await renew();
  let end = (): void => undefined;
  line.note(MIB, new Promise<void>((resolve) => (end = resolve)));
  line.sweep(100_000);
  await renew();
  end();
  await renew();
  for (const nowMs of [200_000, 259_999]) line.sweep(nowMs);
  events.push('a minute');
  line.sweep(260_000);
  await renew();
  assert.is(events.join(), 'first,open,first,second,first,second,a minute,close,first');
});

test('waits for the first client when the second cannot renew', async () => {
  const line = new RenewalLine(() => ({ close() {} }));
  line.note(MIB, Promise.resolve());
  const late = new Promise((resolve) => setImmediate(resolve, 'renewed'));
  assert.is(
    await line.renew({}, (client) => (client ? Promise.reject(new Error('refused')) : late)),
    'renewed',
  );
});

test.run();
