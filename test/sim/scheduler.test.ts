/** Tests the simulator's core: virtual time, processes and randomness. */
import * as fc from 'fast-check';
import * as assert from 'uvu/assert';
import { Scheduler, SimulationError } from '../../src/sim/core/scheduler.ts';
import { SeededRandom } from '../../src/sim/core/seeded_random.ts';
import { MachineClock, SIM_EPOCH_MS, SimProcess } from '../../src/sim/core/sim_process.ts';
import { test } from '../support/suite.ts';

function processOf(scheduler: Scheduler, clock = new MachineClock(scheduler, 1_000)): SimProcess {
  return new SimProcess('p', scheduler, clock, new SeededRandom(1));
}

/** Returns the error with which a `drive` call rejects. */
async function failureOf(drive: Promise<unknown>): Promise<Error> {
  try {
    await drive;
  } catch (error) {
    assert.instance(error, Error);
    return error as Error;
  }
  throw new Error('the drive has not failed');
}

test('the simulation scheduler runs events by time, then in scheduling order', async () => {
  const scheduler = new Scheduler();
  const ran: string[] = [];
  await scheduler.drive(
    () =>
      new Promise((resolve) => {
        scheduler.after(5, () => ran.push('c'));
        scheduler.after(1, () => ran.push('a'));
        scheduler.after(1, () => ran.push('b'));
        scheduler.after(6, () => resolve(undefined));
      }),
  );
  assert.equal(ran, ['a', 'b', 'c']);
  assert.is(scheduler.nowMs, 6);
});

test('the simulation scheduler keeps its order when events schedule random further events', async () => {
  const delay = fc.constantFrom(0, 0, 0, 1, 2, 2.5);
  const children = fc.array(fc.array(delay, { maxLength: 4 }), { minLength: 1, maxLength: 60 });
  await fc.assert(
    fc.property(children, async (given) => {
      const scheduler = new Scheduler();
      const asked: { atMs: number; nth: number }[] = [];
      const ran: number[] = [];
      let scheduledBy = 0;
      const schedule = (delayMs: number): void => {
        const nth = asked.push({ atMs: scheduler.nowMs + delayMs, nth: asked.length }) - 1;
        scheduler.after(delayMs, () => {
          ran.push(nth);
          for (const next of given[scheduledBy++] ?? []) schedule(next);
        });
      };
      await scheduler.drive(
        () =>
          new Promise((resolve) => {
            for (const first of given[scheduledBy++]!) schedule(first);
            scheduler.after(1_000, () => resolve(undefined));
          }),
      );
      const sorted = [...asked].sort((a, b) => a.atMs - b.atMs || a.nth - b.nth);
      assert.equal(
        ran,
        sorted.map(({ nth }) => nth),
      );
      assert.is(scheduler.pending, 0);
    }),
  );
});

test("the simulation scheduler drains an event's promises before the next event", async () => {
  const scheduler = new Scheduler();
  const ran: string[] = [];
  const chain = async (name: string): Promise<void> => {
    for (let i = 0; i < 20; i++) await undefined;
    ran.push(name);
  };
  await scheduler.drive(
    () =>
      new Promise((resolve) => {
        for (const name of ['a', 'b', 'c']) {
          scheduler.after(1, () => {
            ran.push(`${name} begins`);
            void chain(name);
          });
        }
        scheduler.after(2, () => resolve(undefined));
      }),
  );
  assert.equal(ran, ['a begins', 'a', 'b begins', 'b', 'c begins', 'c']);
});

test('the simulation scheduler stops on deadlock, livelock, limits, errors and rejections', async () => {
  const never = (): Promise<void> => new Promise(() => undefined);
  assert.match((await failureOf(new Scheduler().drive(never))).message, /no events remain/);
  const busy = new Scheduler();
  const spin = (): void => void busy.after(0, spin);
  const still = await failureOf(
    busy.drive(() => {
      spin();
      return never();
    }),
  );
  assert.instance(still, SimulationError);
  assert.match(still.message, /livelock/);
  const ticking = new Scheduler();
  processOf(ticking).ports.timers.every(10, () => undefined);
  assert.match(
    (await failureOf(ticking.drive(never, { maxEvents: 50 }))).message,
    /not done after 50 events/,
  );
  assert.match((await failureOf(ticking.drive(never, { deadlineMs: 5_000 }))).message, /not done by 5000 ms/);
  const throwing = new Scheduler();
  const thrown = throwing.drive(() => {
    throwing.after(1, () => {
      throw new Error('of an event');
    });
    return never();
  });
  assert.match((await failureOf(thrown)).message, /of an event/);
  const rejecting = new Scheduler();
  processOf(rejecting).ports.timers.every(10, () => undefined);
  const rejected = rejecting.drive(() => {
    rejecting.after(1, () => void Promise.reject(new Error('dropped')));
    return never();
  });
  assert.match((await failureOf(rejected)).message, /unhandled rejection: dropped/);
});

test('a killed simulated process runs no more events', async () => {
  const scheduler = new Scheduler();
  const mortal = processOf(scheduler);
  const ran: string[] = [];
  await scheduler.drive(
    () =>
      new Promise((resolve) => {
        const { timers } = mortal.ports;
        timers.every(10, () => ran.push('tick'));
        timers.after(25, () => ran.push('never'));
        scheduler.after(15, () => {
          mortal.kill();
          timers.soon(() => ran.push('never'));
          timers.afterIo(() => ran.push('never'));
        });
        scheduler.after(100, () => resolve(undefined));
      }),
  );
  assert.equal(ran, ['tick']);
});

test('a paused simulated process runs overdue timers in order on resume, and intervals once', async () => {
  const scheduler = new Scheduler();
  const sleepy = processOf(scheduler);
  const ran: string[] = [];
  let cancelled = false;
  await scheduler.drive(
    () =>
      new Promise((resolve) => {
        const { timers, clock } = sleepy.ports;
        timers.every(10, () => ran.push(`tick ${clock.monotonicMs()}`));
        timers.after(25, () => ran.push('once'));
        const gone = timers.after(26, () => {
          cancelled = true;
        });
        timers.after(24, () => gone.cancel());
        scheduler.after(12, () => sleepy.pause());
        scheduler.after(100, () => sleepy.resume());
        scheduler.after(115, () => resolve(undefined));
      }),
  );
  assert.equal(ran, ['tick 1010', 'tick 1100', 'once', 'tick 1110']);
  assert.not.ok(cancelled, 'cancelled by an event that was due before it');
});

test('simulated wall clocks jump and drift, and timers follow the drift-only monotonic clock', async () => {
  const scheduler = new Scheduler();
  const clock = new MachineClock(scheduler, 1_000);
  const machine = processOf(scheduler, clock);
  await scheduler.drive(async () => {
    assert.is(clock.wallMs(), SIM_EPOCH_MS);
    await machine.sleep(100);
    clock.set({ offsetMs: -5_000, rate: 2 });
    assert.is(clock.wallMs(), SIM_EPOCH_MS + 100 - 5_000);
    assert.is(clock.monotonicMs(), 1_100);
    await machine.sleep(100);
    assert.is(scheduler.nowMs, 150, 'its hundred milliseconds are fifty of the world');
    assert.is(clock.monotonicMs(), 1_200);
    assert.is(clock.offsetMs, -5_000 + 50);
  });
});

test('equal seeds give equal random streams, and forks do not depend on earlier draws', () => {
  const draw = (random: SeededRandom): number[] => Array.from({ length: 5 }, () => random.next());
  assert.equal(draw(new SeededRandom(7)), draw(new SeededRandom('7')));
  assert.not.equal(draw(new SeededRandom(7)), draw(new SeededRandom(8)));
  const drawn = new SeededRandom(7);
  draw(drawn);
  assert.equal(draw(drawn.fork('a')), draw(new SeededRandom(7).fork('a')));
  assert.not.equal(draw(new SeededRandom(7).fork('a')), draw(new SeededRandom(7).fork('b')));
  // These values are pinned, because changing them would change the run of every recorded seed.
  const known = draw(new SeededRandom(1)).map((x) => Math.floor(x * 1e6));
  assert.equal(known, [561_910, 250_081, 474_921, 45_221, 486_757]);
  const random = new SeededRandom(3);
  const counts = [0, 0, 0, 0];
  for (let i = 0; i < 40_000; i++) counts[random.int(0, 3)]!++;
  assert.ok(
    counts.every((count) => Math.abs(count - 10_000) < 500),
    String(counts),
  );
  assert.equal(random.shuffled([1, 2, 3, 4]).sort(), [1, 2, 3, 4]);
  assert.throws(() => random.pick([]), RangeError);
});

test.run();
