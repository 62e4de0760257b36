/**
 * What `kvorum lock` does with each signal. `flock` can die of any signal, because its command inherits the
 * lock. This process must live on to renew the lease, so it forwards the signal and dies after the command.
 *
 * | case                                   | effect                                                       |
 * | -------------------------------------- | ------------------------------------------------------------ |
 * | before or after the command            | leaves the queue or releases, and dies of the signal         |
 * | sent to this process alone             | forwarded, as `reaches` says                                 |
 * | sent to the process group              | forwarded only to processes that have left the group         |
 * | the command handles or ignores it      | the lock stays held, and the exit status is the command's    |
 * | the command dies of it, or exits 128+N | ends the remaining work, releases, and dies of the signal    |
 * | ignored by the caller, as under nohup  | ignored here and by the command, unless that has a handler   |
 *
 * A stopped `kvorum lock` loses the lock after `--ttl`, and ends the command when it continues. The command
 * may run for a moment after `fg`, and runs on if only this process gets SIGSTOP. A command that dies of a
 * real-time signal has the status 0, because Node.js does not report those.
 */
import { isInScript } from '../terminal/input.ts';
import { shell } from '../terminal/shell_line.ts';
import { SIGNALS, signalExitStatus } from '../terminal/signals.ts';
import { ignoredByCaller } from './ignored_signals.ts';

type Signal = NodeJS.Signals;

interface SignalRule {
  /**
   * - `end`: however the command exits after it, its remaining work is ended.
   * - `notify`: a command that handles it may go on, and leave processes behind, as if it had not come.
   * - `suspend`: if it stops any work, all processes stop, because a stopped process renews no lease.
   */
  readonly means: 'end' | 'notify' | 'suspend';
  /** The work is the command with its subprocesses, except daemons. */
  readonly reaches: 'work' | 'command';
  /** This process then exits with 128+N. Its own core would hold passwords, and replace the command's. */
  readonly dumpsCore?: true;
}

/**
 * The signals that end or stop a process by default, except:
 * - SIGPIPE and SIGXFSZ, which Node.js ignores. They are not forwarded, because our own writes raise them.
 * - SIGKILL, the signals of faults and the real-time signals, which Node.js cannot handle (group_witness.ts).
 * - SIGSTOP, which is a pause like any other.
 */
const RULES: Readonly<Partial<Record<Signal, SignalRule>>> = {
  SIGINT: { means: 'end', reaches: 'work' },
  SIGTERM: { means: 'end', reaches: 'work' },
  SIGQUIT: { means: 'end', reaches: 'command', dumpsCore: true },
  SIGHUP: { means: 'notify', reaches: 'command' },
  SIGUSR1: { means: 'notify', reaches: 'command' },
  SIGUSR2: { means: 'notify', reaches: 'command' },
  SIGALRM: { means: 'notify', reaches: 'command' },
  SIGVTALRM: { means: 'notify', reaches: 'command' },
  SIGPROF: { means: 'notify', reaches: 'command' },
  SIGABRT: { means: 'notify', reaches: 'command', dumpsCore: true },
  SIGXCPU: { means: 'notify', reaches: 'command', dumpsCore: true },
  ...(process.platform === 'linux' && {
    SIGIO: { means: 'notify', reaches: 'command' },
    SIGPWR: { means: 'notify', reaches: 'command' },
    SIGSTKFLT: { means: 'notify', reaches: 'command' },
  }),
  SIGTSTP: { means: 'suspend', reaches: 'command' },
  SIGTTIN: { means: 'suspend', reaches: 'command' },
  SIGTTOU: { means: 'suspend', reaches: 'command' },
};

const IS_WINDOWS = process.platform === 'win32';
export const HANDLED_SIGNALS: readonly Signal[] = IS_WINDOWS ? SIGNALS : (Object.keys(RULES) as Signal[]);

/** REQUIRES: `signal` is one of `HANDLED_SIGNALS`. */
export const ruleOf = (signal: Signal): SignalRule => RULES[signal]!;

const SUSPENDING = HANDLED_SIGNALS.filter((signal) => ruleOf(signal).means === 'suspend');
const DEADLY = HANDLED_SIGNALS.filter((signal) => !SUSPENDING.includes(signal));

/** Listens from the request for the lock until its release, so that no signal falls between two phases. */
export class LockSignals {
  readonly ignored = ignoredByCaller();
  readonly #interruption = new AbortController();
  /** Aborts on a signal that no command takes. */
  readonly interrupted = this.#interruption.signal;
  #forward: ((signal: Signal) => void) | undefined;
  readonly #listener = (signal: Signal): void => {
    if (this.#forward !== undefined) return this.#forward(signal);
    if (this.interrupted.aborted || this.ignored.includes(signal)) return;
    dieAtExit(signal);
    this.#interruption.abort();
  };

  constructor() {
    for (const signal of DEADLY) process.on(signal, this.#listener);
  }

  /** Passes all signals to `forward`, until it is called with undefined. */
  forwardTo(forward: ((signal: Signal) => void) | undefined): void {
    this.#forward = forward;
    this.listenForSuspension(forward !== undefined);
  }

  /** While it listens, a write of this process to a terminal that answers with SIGTTOU never returns. */
  listenForSuspension(listens: boolean): void {
    for (const signal of SUSPENDING) {
      process.off(signal, this.#listener);
      if (listens) process.on(signal, this.#listener);
    }
  }

  /** Stops this process as `signal` does by default, and returns when it is continued. */
  suspend(signal: Signal): void {
    process.off(signal, this.#listener);
    process.kill(process.pid, signal);
    process.on(signal, this.#listener);
  }

  close(): void {
    for (const signal of HANDLED_SIGNALS) process.off(signal, this.#listener);
  }
}

/** Makes this process die of `signal` after its cleanup. Bash ends a script on Ctrl-C only after that. */
export function dieAtExit(signal: Signal): void {
  process.exitCode = signalExitStatus(signal);
  const endsProcess = shell.line === undefined || (isInScript() && SIGNALS.some((one) => one === signal));
  if (!endsProcess || IS_WINDOWS || ruleOf(signal).dumpsCore) return;
  process.once('exit', () => {
    process.removeAllListeners(signal);
    process.kill(process.pid, signal);
  });
}
