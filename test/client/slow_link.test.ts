/**
 * Tests large values over slow links, in virtual time. An attempt times out only when the transfer stalls,
 * however long it takes.
 */
import * as assert from 'uvu/assert';
import { KvError } from '../../src/foundation/errors.ts';
import { rejects } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';
import { withSlowLink } from './slow_link.ts';

const MIB = 1024 * 1024;
/** Link speeds in bytes per millisecond: 16 Mbit/s and 1 Mbit/s. */
const SLOW = 2_000;
const VERY_SLOW = 125;
/** Longer than the default timeout of a maintenance call. */
const SLOW_CALL_MS = 150_000;
const value = new Uint8Array(8 * MIB).fill(118);

test('sends a large value only once over a slow link', () =>
  withSlowLink(SLOW, async (link) => {
    const { store, carried, service, nowMs } = link;
    await store.put('small', 'x');
    const beganMs = nowMs();
    carried.up = 0;
    await store.put('large', value, { timeoutMs: 30_000 });
    assert.ok(nowMs() - beganMs < 5_000, `${nowMs() - beganMs} ms`);
    assert.ok(carried.up < 1.01 * value.length, `${carried.up} bytes`);
    assert.is(service.calls.filter((name) => name === 'write').length, 3, 'a session and two puts');
    assert.is(link.connections, 1);
  }));

test('requests a large response only once, even when it takes longer than the idle timeout', () =>
  withSlowLink(1e9, async (link) => {
    await link.store.put('large', value);
    link.rate = VERY_SLOW;
    link.carried.down = 0;
    assert.is((await link.store.get('large', { timeoutMs: 100_000 }))?.length, value.length);
    assert.ok(link.carried.down < 1.01 * value.length, `${link.carried.down} bytes`);
    assert.is(link.connections, 1);
  }));

test('calls queued after a large request on a slow link wait for it', () =>
  withSlowLink(SLOW, async ({ store, carried }) => {
    await store.put('small', 'x');
    const large = store.put('large', value, { timeoutMs: 30_000 });
    const small = store.get('small', { timeoutMs: 30_000 });
    assert.equal(await small, Buffer.from('x'));
    await large;
    assert.ok(carried.up < 1.01 * value.length, `${carried.up} bytes`);
  }));

test('drops a connection that stalls in the middle of a large value', () =>
  withSlowLink(SLOW, async (link) => {
    await link.store.put('small', 'x');
    const beganMs = link.nowMs();
    const { connections } = link;
    const large = link.store.put('large', value, { timeoutMs: 30_000 });
    while (link.carried.up < value.length / 2)
      await link.store.get('small', { level: 'eventual', timeoutMs: 1 }).catch(() => undefined);
    link.rate = 0;
    const stoppedMs = link.nowMs();
    while (link.connections === connections)
      await link.store.get('small', { timeoutMs: 1 }).catch(() => undefined);
    assert.ok(
      stoppedMs > beganMs && link.nowMs() - stoppedMs < 4_000,
      `after ${link.nowMs() - stoppedMs} ms`,
    );
    link.rate = SLOW;
    await large;
  }));

test('times out a call while its value is still being sent', () =>
  withSlowLink(VERY_SLOW, async ({ store, nowMs }) => {
    await store.put('small', 'x');
    const beganMs = nowMs();
    const error = await store.put('large', value, { timeoutMs: 10_000 }).catch((thrown: unknown) => thrown);
    assert.instance(error, KvError);
    assert.is((error as KvError).code, 'TIMEOUT');
    assert.ok((error as KvError).maybeApplied);
    assert.ok(nowMs() - beganMs < 10_200);
  }));

test('connects and reads when a round trip takes seconds and timeoutMs allows that', () =>
  withSlowLink(
    SLOW,
    async (link) => {
      assert.is(await link.store.get('none'), undefined);
      assert.is(link.connections, 1);
    },
    { timeoutMs: 20_000, latencyMs: 1_500 },
  ));

test('completes a read that takes the node longer than a first attempt may', () =>
  withSlowLink(1e9, async ({ store, service, sleep }) => {
    const get = service.get.bind(service);
    service.get = async (...call) => {
      await sleep(7_000);
      return get(...call);
    };
    assert.is(await store.get('none', { timeoutMs: 30_000 }), undefined);
  }));

test('waits for a snapshot that takes the node minutes to create', () =>
  withSlowLink(1e9, async ({ store, service, sleep }) => {
    service.before = (name) => (name === 'snapshot' ? sleep(SLOW_CALL_MS) : undefined);
    const { chunks, sizeBytes } = await store.snapshot();
    let receivedBytes = 0;
    for await (const chunk of chunks) receivedBytes += chunk.length;
    assert.is(receivedBytes, sizeBytes);
    await rejects(store.snapshot({ timeoutMs: 1_000 }), 'TIMEOUT');
  }));

for (const whose of ['call', 'client'])
  test(`computes a hash in one attempt when it takes minutes and the ${whose}'s timeoutMs allows that`, () => {
    const enough = { timeoutMs: SLOW_CALL_MS + 10_000 };
    return withSlowLink(
      1e9,
      async ({ store, service, sleep }) => {
        service.before = (name) => (name === 'clusterHash' ? sleep(SLOW_CALL_MS) : undefined);
        assert.is((await store.maintenance.hash(whose === 'call' ? enough : {})).revision, 7);
        assert.is(service.calls.filter((name) => name === 'clusterHash').length, 1);
      },
      whose === 'client' ? enough : {},
    );
  });

test.run();
