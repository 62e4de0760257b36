/** A fake clock for tests. */
import type { Ports, TimerHandle } from '../../src/foundation/ports.ts';
import { realPorts } from '../../src/foundation/real_ports.ts';

/** A clock whose timers fire only when the test advances it. */
export class TestTime {
  nowMs = 0;
  readonly #timers = new Set<{ atMs: number; readonly everyMs: number; readonly run: () => void }>();

  ports(): Ports {
    const real = realPorts();
    const add = (delayMs: number, everyMs: number, run: () => void): TimerHandle => {
      const timer = { atMs: this.nowMs + delayMs, everyMs, run };
      this.#timers.add(timer);
      return { cancel: () => void this.#timers.delete(timer) };
    };
    return {
      ...real,
      clock: { wallMs: () => this.nowMs, monotonicMs: () => this.nowMs },
      timers: {
        ...real.timers,
        after: (delayMs, run) => add(delayMs, 0, run),
        every: (everyMs, run) => add(everyMs, everyMs, run),
      },
    };
  }

  get timers(): number {
    return this.#timers.size;
  }

  async advance(ms: number): Promise<void> {
    for (const endMs = this.nowMs + ms; this.nowMs < endMs;) {
      this.nowMs = Math.min(endMs, this.nowMs + 100);
      for (const timer of [...this.#timers]) {
        if (timer.atMs > this.nowMs) continue;
        if (timer.everyMs === 0) this.#timers.delete(timer);
        else timer.atMs += timer.everyMs;
        timer.run();
      }
    }
    await settled();
  }
}

/** Lets pending promises and `setImmediate` callbacks run. */
export async function settled(): Promise<void> {
  for (let i = 0; i < 3; i++) await new Promise((resolve) => setImmediate(resolve));
}
