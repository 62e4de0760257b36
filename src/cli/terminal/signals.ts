/** The signals that terminate a command: SIGINT (Ctrl-C), SIGTERM and SIGHUP (terminal closed). */
import { closeSync } from 'node:fs';
import { constants } from 'node:os';
import { isatty } from 'node:tty';
import { shell } from './shell_line.ts';

export const SIGNALS = ['SIGINT', 'SIGTERM', 'SIGHUP'] as const;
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

/**
 * Handles the signals of a command that runs as a service. `stop` receives SIGINT and SIGTERM, and SIGHUP if
 * the output is a terminal. Otherwise SIGHUP comes from a log rotation, a reload or a logout under nohup, and
 * calls `onIgnored`. Node.js discards nohup's own setting for the signal.
 */
export function onServiceSignals(stop: (signal: TerminationSignal) => void, onIgnored?: () => void): void {
  const terminals = [process.stdout, process.stderr].filter(({ isTTY }) => isTTY);
  // Node.js writes to terminals synchronously, so one that is paused (Ctrl-S) would block the exit.
  for (const terminal of terminals) Reflect.get(terminal, '_handle')?.setBlocking?.(false);
  exitCleanlyAfterHangup();
  let signalled = false;
  onSignals((signal) => {
    // A terminal that closes sends SIGHUP twice, which must not count as a request to exit at once.
    if (signal === 'SIGHUP' && (terminals.length === 0 || signalled)) return onIgnored?.();
    signalled = true;
    stop(signal);
  });
  // Log rotation scripts send this too, and by default it ends the process.
  process.on('SIGUSR2', () => undefined);
}

/** At exit, Node.js aborts if it cannot restore the modes of a terminal. It skips closed descriptors. */
export function exitCleanlyAfterHangup(): void {
  for (const fd of [0, 1, 2].filter(isatty)) process.on('exit', () => isatty(fd) || closeSync(fd));
}

/** Ends the command at once: by exiting, or in the shell by failing its calls to the store. */
export function endCommand(signal: TerminationSignal): void {
  if (shell.line === undefined) process.exit(signalExitStatus(signal));
  shell.line.abort();
}

/** Returns the conventional shell exit status of a process killed by `signal`. */
export function signalExitStatus(signal: NodeJS.Signals): number {
  return 128 + constants.signals[signal];
}
