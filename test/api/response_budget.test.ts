/**
 * Tests the response memory budget in virtual time: each client's share, waiting for capacity, and which
 * connections get closed.
 */

import * as assert from 'uvu/assert';
import { type ConnectionBudget, ResponseBudget } from '../../src/api/response_budget.ts';
import { KvError } from '../../src/foundation/errors.ts';
import { defaultBudgetBytes, planMemory } from '../../src/foundation/settings/memory_budget.ts';
import type { ResponseReservation } from '../../src/service/service.ts';
import { test } from '../support/suite.ts';
import { settled, TestTime } from '../support/test_time.ts';

const MIB = 1024 * 1024;
const LIMIT = 64 * MIB;
const DEADLINE_MS = 60_000;

function setup(limitBytes = LIMIT) {
  const time = new TestTime();
  const logged: unknown[] = [];
  const log = (message: string, details?: object): void => void logged.push({ message, ...details });
  const budget = new ResponseBudget({ limitBytes, ports: time.ports(), log });
  const closed: string[] = [];
  const connect = (address: string, name = address): ConnectionBudget => {
    const connection = budget.connect(address, () => {
      closed.push(name);
      connection.close();
    });
    return connection;
  };
  return { time, budget, connect, closed, logged };
}

/**
 * Simulates building a response of a given size page by page. The finished response stays buffered until
 * `read` is called.
 */
class SimulatedRead {
  outcome: 'reads' | 'waits' | 'made' | string = 'reads';
  restarts = 0;
  readonly #connection: ConnectionBudget;

  constructor(connection: ConnectionBudget, bytes: number, deadlineMs = DEADLINE_MS) {
    this.#connection = connection;
    void this.#run(connection.begin(), bytes, deadlineMs);
  }

  /** Simulates the client reading the whole response. */
  read(): void {
    this.#connection.recordProgress();
    this.#connection.setOutput(0);
  }

  async #run(hold: ResponseReservation, bytes: number, deadlineMs: number): Promise<void> {
    try {
      for (let made = 0; made < bytes;) {
        const next = Math.min(bytes, made + MIB / 4);
        const room = hold.grow(next, deadlineMs);
        if (room === undefined) {
          made = next;
          continue;
        }
        this.outcome = 'waits';
        await room;
        this.restarts++;
        made = 0;
      }
      this.outcome = 'made';
      hold.release();
      this.#connection.writtenBytes += bytes;
      this.#connection.setOutput(bytes);
    } catch (error) {
      this.outcome = error instanceof KvError ? error.code : String(error);
    }
  }
}

test('allows a response above the memory budget when little else is buffered', async () => {
  const { budget, connect } = setup();
  connect('10.0.0.1').setOutput(MIB);
  const large = new SimulatedRead(connect('10.0.0.1'), 100 * MIB);
  assert.is(large.outcome, 'made');
  assert.is(budget.heldBytes, 101 * MIB);
  large.read();
  assert.is(budget.heldBytes, MIB);
});

test('serves a value of 8 MB beside its slow download from the same address, with the budget of 512 MiB', async () => {
  const { connect } = setup(planMemory(defaultBudgetBytes(512 * MIB)).maxQueuedBytes);
  connect('10.0.0.1').setOutput(8e6);
  const [second, third] = [connect('10.0.0.1').begin(), connect('10.0.0.1').begin()];
  assert.is(second.grow(8e6, DEADLINE_MS), undefined);
  let isServed = false;
  void third.grow(8e6, DEADLINE_MS)?.then(() => (isServed = true));
  await settled();
  assert.is(isServed, false, 'a third one waits');
  second.release();
  await settled();
  assert.ok(isServed);
});

test('limits stalled clients to a share of the response budget, so others are still served', async () => {
  const { budget, connect } = setup();
  const stuck = Array.from({ length: 20 }, () => new SimulatedRead(connect('10.0.0.1'), 20 * MIB));
  await settled();
  assert.is(stuck.filter(({ outcome }) => outcome === 'made').length, 1);
  assert.is(budget.waitingReads, 19);
  assert.is(budget.heldBytes, 20 * MIB, 'who waits holds nothing');
  assert.is(new SimulatedRead(connect('10.0.0.1'), 2 * MIB).outcome, 'made');
  assert.is(new SimulatedRead(connect('10.0.0.2'), 20 * MIB).outcome, 'made');
  const watcher = connect('10.0.0.1');
  assert.ok(watcher.mayAddTo(2 * MIB));
  assert.is(watcher.mayAddTo(8 * MIB), false, 'streams are held back, too');
  assert.is(budget.heldBytes, 50 * MIB);
  watcher.setOutput(MIB);
  assert.ok(watcher.mayAddTo(60_000), 'but never for good');
});

test('resumes reads that wait for response memory in order, with active readers first', async () => {
  const { connect } = setup();
  const known = connect('10.0.0.1');
  new SimulatedRead(known, 10 * MIB).read();
  const first = new SimulatedRead(connect('10.0.0.1'), 24 * MIB);
  const second = new SimulatedRead(connect('10.0.0.1'), 20 * MIB);
  const third = new SimulatedRead(connect('10.0.0.1'), 20 * MIB);
  const fourth = new SimulatedRead(known, 20 * MIB);
  const outcomes = async (): Promise<string[]> => {
    await settled();
    return [first, second, third, fourth].map(({ outcome }) => outcome);
  };
  assert.equal(await outcomes(), ['made', 'waits', 'waits', 'waits']);
  first.read();
  assert.equal(await outcomes(), ['made', 'waits', 'waits', 'made']);
  fourth.read();
  assert.equal(await outcomes(), ['made', 'made', 'waits', 'made']);
  second.read();
  assert.equal(await outcomes(), ['made', 'made', 'made', 'made']);
  assert.ok(third.restarts < 5, `read ${third.restarts} times from the beginning`);
});

test('shares the response memory budget round-robin among client addresses', async () => {
  const { connect } = setup();
  const made = async (): Promise<string> => {
    await settled();
    return readings.map(({ outcome }) => (outcome === 'made' ? 'x' : '-')).join('');
  };
  const of = (address: string): SimulatedRead => new SimulatedRead(connect(address), 60 * MIB);
  const readings = [of('10.0.0.1'), of('10.0.0.1'), of('10.0.0.1'), of('10.0.0.2')];
  assert.is(await made(), 'x---');
  readings[0]!.read();
  assert.is(await made(), 'x--x');
  readings[3]!.read();
  assert.is(await made(), 'xx-x');
});

test('completes all concurrent large responses under the response memory budget', async () => {
  const { budget, connect, time } = setup();
  const readings: SimulatedRead[] = [];
  let peak = 0;
  for (let i = 0; i < 12; i++) {
    const connection = connect(`10.0.0.${i % 3}`);
    const hold = connection.begin();
    // The reads interleave, each adding one page per event loop turn.
    const run = async (): Promise<void> => {
      for (let made = 0; made < 15 * MIB;) {
        const room = hold.grow(made + MIB, DEADLINE_MS);
        if (room === undefined) made += MIB;
        else {
          await room;
          made = 0;
        }
        peak = Math.max(peak, budget.heldBytes);
        await new Promise((resolve) => setImmediate(resolve));
      }
      hold.release();
    };
    readings.push(Object.assign(Object.create(null), { run: run() }));
  }
  await Promise.all(readings.map((one) => Reflect.get(one, 'run')));
  assert.is(budget.heldBytes, 0);
  assert.is(time.timers, 0);
  assert.ok(peak <= LIMIT, `${peak} bytes`);
});

test('refuses a waiting read early enough before its timeout for the caller to learn the cause', async () => {
  const { connect, time, budget } = setup();
  new SimulatedRead(connect('10.0.0.1'), 24 * MIB);
  const late = new SimulatedRead(connect('10.0.0.1'), 20 * MIB, 1_000);
  await time.advance(700);
  assert.is(late.outcome, 'waits');
  await time.advance(100);
  assert.is(late.outcome, 'OVERLOADED');
  assert.equal([budget.waitingReads, budget.heldBytes, time.timers], [0, 24 * MIB, 0]);
});

test('disconnects a client stalled for 3 s only when others wait for its response memory', async () => {
  const { connect, time, closed, logged } = setup();
  const slow = connect('10.0.0.1', 'slow');
  new SimulatedRead(slow, 12 * MIB);
  new SimulatedRead(connect('10.0.0.1', 'stuck'), 10 * MIB);
  new SimulatedRead(connect('10.0.0.2', 'elsewhere'), 10 * MIB);
  await time.advance(60_000);
  assert.equal(closed, [], 'nobody waits');
  const waiting = new SimulatedRead(connect('10.0.0.1', 'reader'), 20 * MIB, Number.MAX_SAFE_INTEGER);
  for (let i = 0; i < 8; i++) {
    slow.recordProgress();
    await time.advance(500);
  }
  assert.equal(closed, ['stuck']);
  assert.is(waiting.outcome, 'waits');
  assert.equal(logged, [
    {
      message: 'disconnected a slow client to free the memory of its unread responses',
      address: '10.0.0.1',
      heldBytes: 10 * MIB,
      stalledMs: 60_500,
    },
  ]);
  slow.setOutput(0);
  await settled();
  assert.is(waiting.outcome, 'made');
});

test('releases response memory and cancels pending waits when a connection closes', async () => {
  const { budget, connect, time } = setup();
  const gone = connect('10.0.0.1');
  new SimulatedRead(gone, 24 * MIB);
  const own = new SimulatedRead(gone, 24 * MIB);
  const other = new SimulatedRead(connect('10.0.0.1'), 24 * MIB);
  await settled();
  assert.equal([own.outcome, other.outcome], ['waits', 'waits']);
  gone.close();
  gone.close();
  await settled();
  assert.equal([own.outcome, other.outcome], ['CANCELLED', 'made']);
  gone.setOutput(5);
  assert.is(budget.heldBytes, 24 * MIB);
  const late = new SimulatedRead(gone, MIB);
  await settled();
  assert.is(late.outcome, 'CANCELLED', 'nobody would read it');
  other.read();
  assert.equal([budget.heldBytes, budget.waitingReads, time.timers], [0, 0, 0]);
});

test("admits a read beside one that waits behind its own connection's unread output", async () => {
  const { time, connect } = setup();
  const pipelining = connect('10.0.0.1');
  pipelining.setOutput(3 * MIB);
  const blocked = pipelining.begin().grow(20 * MIB, DEADLINE_MS);
  blocked?.catch(() => undefined);
  assert.instance(blocked, Promise);
  let isAdmitted = false;
  const other = connect('10.0.0.1')
    .begin()
    .grow(4 * MIB, DEADLINE_MS);
  void Promise.resolve(other).then(() => (isAdmitted = true));
  time.advance(1);
  await settled();
  assert.ok(isAdmitted);
});

test('does not count the time in which the node itself stands still against a client', async () => {
  const time = new TestTime();
  const ports = time.ports();
  let [pausedMs, isClosed] = [0, false];
  const clock = { ...ports.clock, monotonicMs: () => ports.clock.monotonicMs() + pausedMs };
  const budget = new ResponseBudget({ limitBytes: 4 * MIB, ports: { ...ports, clock } });
  budget.connect('10.0.0.1', () => (isClosed = true)).setOutput(3 * MIB);
  const other = budget.connect('10.0.0.1', () => undefined);
  const waiting = other.begin().grow(3 * MIB, Number.POSITIVE_INFINITY);
  await time.advance(1_000);
  pausedMs = 10_000;
  await time.advance(500);
  assert.not(isClosed, 'after the pause');
  await time.advance(3_000);
  assert.ok(isClosed, 'after three more seconds');
  other.close();
  await Promise.allSettled([waiting]);
});

test('serves a read that has most of its time left before one that has little', async () => {
  const { connect, time } = setup();
  const first = new SimulatedRead(connect('10.0.0.1'), 24 * MIB);
  const late = new SimulatedRead(connect('10.0.0.1'), 20 * MIB, 2_000);
  await time.advance(1_200);
  const fresh = new SimulatedRead(connect('10.0.0.1'), 20 * MIB, 3_200);
  first.read();
  await time.advance(100);
  assert.equal([late.outcome, fresh.outcome], ['waits', 'made']);
  fresh.read();
  await time.advance(100);
  assert.is(late.outcome, 'made');
});

test('finishes large reads from many addresses one by one, instead of starting all again and again', async () => {
  for (const [addresses, sizeBytes] of [
    [100, LIMIT],
    [30, LIMIT / 2],
    [300, LIMIT / 4],
  ] as const) {
    const { connect, time, budget } = setup();
    const { clock, timers } = time.ports();
    let [pages, answers, isOver] = [0, 0, false];
    const read = async (connection: ConnectionBudget): Promise<void> => {
      const hold = connection.begin();
      const deadlineMs = clock.monotonicMs() + 2_000;
      try {
        for (let bytes = MIB; bytes <= sizeBytes; bytes += MIB) {
          if (isOver) return;
          const waiting = hold.grow(bytes, deadlineMs);
          if (waiting === undefined) pages++;
          else bytes = 0;
          await (waiting ?? new Promise<void>((resolve) => timers.after(1, resolve)));
        }
        answers++;
      } catch (error) {
        assert.is((error as KvError).code, 'OVERLOADED');
      } finally {
        hold.release();
      }
    };
    const clients = Array.from({ length: addresses }, async (_, at) => {
      const connection = connect(`10.0.${at >> 8}.${at & 255}`);
      while (!isOver && answers < 50) await read(connection);
    });
    while (answers < 50 && clock.monotonicMs() < 10_000) await time.advance(1);
    const usefulShare = (answers * sizeBytes) / MIB / pages;
    assert.ok(usefulShare > 0.2, `${addresses} addresses: ${answers} answers for ${pages} pages`);
    isOver = true;
    await time.advance(3_000);
    await Promise.all(clients);
    assert.equal([budget.heldBytes, budget.reservedBytes, budget.foremost], [0, 0, undefined]);
  }
});

test('finishes the first of many long responses before the others have all begun', async () => {
  const { connect } = setup();
  let pages = 0;
  const pagesAtEnd = await Promise.all(
    Array.from({ length: 40 }, async () => {
      const memory = connect('10.0.0.1').forPages();
      for (let page = 0; page < 5; page++, pages++) {
        const hold = memory.begin();
        await hold.grow(20 * MIB, DEADLINE_MS);
        await settled();
        hold.release();
      }
      return pages;
    }),
  );
  assert.ok(Math.min(...pagesAtEnd) < 40, `${pagesAtEnd}`);
});

test('holds back medium responses on a full connection first, and on all after a large overdraft', () => {
  const { connect } = setup();
  const [full, idle] = [connect('10.0.0.1'), connect('10.0.0.1')];
  const stateAt = (outputBytes: number) => {
    full.setOutput(outputBytes);
    return [full.isExhausted, idle.isExhausted, idle.scans.isExhausted, full.refusal?.code, idle.refusal];
  };
  assert.equal(stateAt(LIMIT - 1), [false, false, false, undefined, undefined]);
  assert.equal(stateAt(LIMIT), [true, false, false, undefined, undefined]);
  assert.equal(stateAt(LIMIT + 64 * MIB), [true, true, true, 'OVERLOADED', undefined]);
  assert.is(idle.begin().grow(60_000, DEADLINE_MS), undefined, 'a lone get never waits');
});

test('holds back medium responses for a waiting read, but not for a watch that may wait for ever', async () => {
  const connection = setup().connect('10.0.0.1');
  connection.setOutput(20 * MIB);
  const waits = [connection.begin().grow(MIB, Number.POSITIVE_INFINITY)];
  assert.not(connection.isExhausted);
  waits.push(connection.begin().grow(MIB, DEADLINE_MS));
  assert.ok(connection.isExhausted);
  connection.setOutput(0);
  await Promise.all(waits);
  assert.not(connection.isExhausted);
});

test('bounds what thousands of connections hold within their allowances, and closes those that stall', async () => {
  const { time, budget, connect, closed } = setup(24 * MIB);
  const sizeBytes = 60_000;
  const connections = Array.from({ length: 2_000 }, (_, at) => connect('10.0.0.1', `${at}`));
  for (const connection of connections) if (connection.hasRoomFor(sizeBytes)) connection.setOutput(sizeBytes);
  assert.ok(budget.heldBytes > 24 * MIB && budget.heldBytes < 33 * MIB, `${budget.heldBytes}`);
  const [small, medium] = [1_000, sizeBytes].map((bytes) => new SimulatedRead(connect('10.0.0.2'), bytes));
  assert.equal([small!.outcome, medium!.outcome], ['made', 'waits']);
  await time.advance(5_000);
  assert.is(medium!.outcome, 'made');
  assert.ok(closed.length > 0);
});

test.run();
