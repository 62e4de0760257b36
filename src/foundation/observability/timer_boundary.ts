/**
 * The error boundary of background work. An error that a timer's callback throws, or that its promise rejects
 * with, is logged, and a periodic timer keeps running.
 *
 * Invariant: Raft, the applier and storage never get these timers. After an error their state in memory can't
 * be trusted, so it must end the node.
 */
import type { Ports } from '../ports.ts';
import type { Logger } from './logger.ts';
import { BoundedWarnings } from './logger.ts';

/** Returns ports whose timers run inside the boundary. An asynchronous callback must return its promise. */
export function withTimerBoundary(ports: Ports, logger: Logger): Ports {
  const { timers } = ports;
  const errors = new BoundedWarnings(logger, ports.clock, 'error');
  const report = (error: unknown): void => errors.warn('a background task failed', { error });
  const guarded = (run: () => unknown) => (): void => {
    try {
      const result = run();
      if (result instanceof Promise) result.catch(report);
    } catch (error) {
      report(error);
    }
  };
  return {
    ...ports,
    timers: {
      after: (delayMs, run) => timers.after(delayMs, guarded(run)),
      every: (intervalMs, run) => timers.every(intervalMs, guarded(run)),
      soon: (run) => timers.soon(guarded(run)),
      afterIo: (run) => timers.afterIo(guarded(run)),
    },
  };
}
