/**
 * Tests `LeaseKeeper` in virtual time: when it renews, how it handles failures and when it reports the lease
 * as lost.
 */

import * as assert from 'uvu/assert';
import { LeaseKeeper } from '../../src/client/locks/lease_keeper.ts';
import type { ChannelOptions } from '../../src/client/types/channel.ts';
import { type ErrorCode, KvError } from '../../src/foundation/errors.ts';
import type { Ports } from '../../src/foundation/ports.ts';
import { realPorts } from '../../src/foundation/real_ports.ts';
import { test } from '../support/suite.ts';

const TTL_MS = 9_000;

/** A test environment with a manually advanced clock. */
class KeeperFixture {
  nowMs = 1_000;
  sleptMs = 0;
  readonly renewals: { readonly atMs: number; readonly timeoutMs: number | undefined }[] = [];
  answer: () => Promise<{ revision: number; ttlMs: number }> = async () => ({ revision: 1, ttlMs: TTL_MS });
  readonly closed = new AbortController();
  readonly #timers = new Map<number, { readonly atMs: number; readonly run: () => void }>();
  #lastTimerId = 0;

  get timers(): number {
    return this.#timers.size;
  }

  keeper(ttlMs = TTL_MS): LeaseKeeper {
    const renew = ({ timeoutMs }: ChannelOptions): ReturnType<typeof this.answer> => {
      this.renewals.push({ atMs: this.nowMs, timeoutMs });
      return this.answer();
    };
    const { closed } = this;
    const sentAt = { monotonicMs: this.nowMs, wallMs: this.nowMs + this.sleptMs };
    return new LeaseKeeper({ renew, ports: this.#ports(), closed: closed.signal, id: 7n, ttlMs, sentAt });
  }

  /** Advances the clock to `endMs` and runs all due timers, including those scheduled on the way. */
  async advanceTo(endMs: number): Promise<void> {
    for (;;) {
      await new Promise((resolve) => setImmediate(resolve));
      const due = [...this.#timers].sort(([, a], [, b]) => a.atMs - b.atMs)[0];
      if (due === undefined || due[1].atMs > endMs) break;
      const [id, { atMs, run }] = due;
      this.#timers.delete(id);
      this.nowMs = Math.max(this.nowMs, atMs);
      run();
    }
    this.nowMs = endMs;
  }

  #ports(): Ports {
    const real = realPorts();
    return {
      ...real,
      clock: { wallMs: () => this.nowMs + this.sleptMs, monotonicMs: () => this.nowMs },
      timers: {
        ...real.timers,
        after: (delayMs, run) => {
          // Node fires timers with a longer delay immediately.
          assert.ok(delayMs < 2 ** 31, `a timer of ${delayMs} ms`);
          const id = ++this.#lastTimerId;
          this.#timers.set(id, { atMs: this.nowMs + delayMs, run });
          return { cancel: () => void this.#timers.delete(id) };
        },
      },
    };
  }
}

function codeOf({ signal }: LeaseKeeper): ErrorCode | undefined {
  return signal.reason instanceof KvError ? signal.reason.code : undefined;
}

test('renews a lease three times per TTL until keep-alive is closed', async () => {
  const world = new KeeperFixture();
  const keeper = world.keeper();
  await world.advanceTo(1_000 + 10 * TTL_MS);
  assert.is(world.renewals.length, 30);
  assert.is(world.renewals[0]?.atMs, 1_000 + TTL_MS / 3);
  assert.not(keeper.signal.aborted);
  keeper[Symbol.dispose]();
  assert.is(world.timers, 0);
  await world.advanceTo(1_000 + 20 * TTL_MS);
  assert.is(world.renewals.length, 30);
  assert.not(keeper.signal.aborted);
});

test('retries failed lease renewals, and reports the loss before the lease can expire', async () => {
  const world = new KeeperFixture();
  const keeper = world.keeper();
  const cause = new KvError('UNAVAILABLE', 'cut off');
  world.answer = () => Promise.reject(cause);
  const lastMs = 1_000 + TTL_MS * 0.98;
  await world.advanceTo(lastMs - 1);
  assert.ok(world.renewals.length >= 10);
  assert.ok(
    world.renewals.every(({ atMs, timeoutMs = 0 }) => timeoutMs >= 1 && atMs + timeoutMs <= lastMs + 1),
  );
  assert.not(keeper.signal.aborted);
  await world.advanceTo(lastMs);
  assert.is(codeOf(keeper), 'LEASE_EXPIRED');
  assert.is((keeper.signal.reason as KvError).cause, cause);
  assert.is(world.timers, 0);
});

test('keeps a lease after one successful renewal, counting the TTL from when it was sent', async () => {
  const world = new KeeperFixture();
  const keeper = world.keeper();
  let answer: (value: { revision: number; ttlMs: number }) => void = () => undefined;
  world.answer = () =>
    new Promise((resolve) => {
      answer = resolve;
    });
  await world.advanceTo(1_000 + TTL_MS / 2);
  const sentMs = world.renewals[0]?.atMs ?? 0;
  answer({ revision: 1, ttlMs: TTL_MS });
  await world.advanceTo(sentMs + TTL_MS * 0.98 - 1);
  assert.not(keeper.signal.aborted);
  await world.advanceTo(sentMs + TTL_MS * 0.98);
  assert.is(codeOf(keeper), 'LEASE_EXPIRED');
  answer({ revision: 1, ttlMs: TTL_MS });
  await world.advanceTo(world.nowMs + TTL_MS);
  assert.is(world.timers, 0, 'an answer that comes later changes nothing');
});

test('reports a lease as lost immediately when it is not found or the store closes', async () => {
  const world = new KeeperFixture();
  const gone = world.keeper();
  world.answer = async () => ({ revision: 1, ttlMs: 0 });
  await world.advanceTo(1_000 + TTL_MS / 3);
  assert.is(codeOf(gone), 'LEASE_EXPIRED');
  const kept = world.keeper();
  world.closed.abort();
  assert.is(codeOf(kept), 'CLOSED');
  assert.is(codeOf(world.keeper()), 'CLOSED');
  assert.is(world.timers, 0);
});

test('keeps a lease with a TTL of years alive without overflowing Node timers', async () => {
  const world = new KeeperFixture();
  const ttlMs = 9_000_000_000_000;
  const keeper = world.keeper(ttlMs);
  world.answer = async () => ({ revision: 1, ttlMs });
  world.sleptMs = ttlMs / 2;
  await world.advanceTo(10_000);
  assert.is(world.renewals.length, 1);
  assert.not(keeper.signal.aborted);
  keeper.close();
  assert.is(world.timers, 0);
});

test('reports the loss when the machine has slept for longer than the TTL', async () => {
  const world = new KeeperFixture();
  const [asked, { signal }] = [world.keeper(), world.keeper()];
  world.sleptMs = TTL_MS;
  assert.is(codeOf(asked), 'LEASE_EXPIRED');
  await world.advanceTo(2_000);
  assert.ok(signal.aborted);
  assert.is(world.timers, 0);
});

test('renews early when the machine has slept for most of the TTL', async () => {
  const world = new KeeperFixture();
  const keeper = world.keeper();
  world.sleptMs = TTL_MS - 2_000;
  await world.advanceTo(2_000);
  assert.is(world.renewals.length, 1);
  await world.advanceTo(TTL_MS);
  assert.not(keeper.signal.aborted);
});

test.run();
