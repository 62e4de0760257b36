/** The signals that terminate a command: SIGINT (Ctrl-C), SIGTERM and SIGHUP (terminal closed). */
import { constants } from 'node:os';

const SIGNALS = ['SIGINT', 'SIGTERM', 'SIGHUP'] as const;
export type TerminationSignal = (typeof SIGNALS)[number];

/**
 * Calls `run` on each termination signal instead of exiting. Returns a function that removes the listeners.
 */
export function onSignals(run: (signal: TerminationSignal) => void): () => void {
  for (const signal of SIGNALS) process.on(signal, run);
  return () => {
    for (const signal of SIGNALS) process.off(signal, run);
  };
}

/** Returns the conventional shell exit status of a process killed by `signal`. */
export function signalExitStatus(signal: NodeJS.Signals): number {
  return 128 + constants.signals[signal];
}
