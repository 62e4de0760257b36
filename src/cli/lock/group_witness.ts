/**
 * A small shell beside the command of `kvorum lock`, in the same process group. It does two things that
 * Node.js cannot:
 *
 * - It shows whether a signal was sent to the whole group, in which case the command has it already.
 * - It kills the command's processes if this process dies without warning, as of a real-time signal.
 *
 *     to the shell   := [ PID ] "\n"      the command's pid while it runs
 *     from the shell := SIGNAL "\n"       for each signal that it gets
 *                     | "\n"              for each line that it reads, after the signals before that
 *
 * It needs `/bin/sh`. Outside Linux it kills only the command itself.
 *
 * Invariant: without an answer, a signal counts as sent to this process alone, so that none is lost.
 */
import { type ChildProcess, spawn } from 'node:child_process';
import { constants } from 'node:os';
import { HANDLED_SIGNALS } from './lock_signals.ts';

/** How long an answer may take, and how long a signal that only the shell got is remembered. */
const WAIT_MS = 1_000;
const MAX_SIGNAL = 64;

/** A trap interrupts `read`, and `t` tells that from the end of the input. */
const SCRIPT = `mark=$1; shift
s=1; while [ $s -le ${MAX_SIGNAL} ]; do [ $s = ${constants.signals.SIGCHLD} ] || command trap '' $s; s=$((s + 1)); done
for s; do trap "echo $s; t=1" $s; done
while t=; if read -r line; then pid=$line; echo; else [ "$t" ]; fi; do :; done
[ "$pid" ] && kill -9 $pid
for pass in 1 2; do for f in $(grep -ls $mark /proc/[0-9]*/environ); do f=\${f#/proc/}; kill -9 \${f%/*}; done; done`;

export class GroupWitness {
  #shell: ChildProcess | undefined;
  #questions: (() => void)[] = [];
  #reports: { readonly number: number; readonly atMs: number }[] = [];

  /** @param mark What the command's processes have in their environment. */
  constructor(mark: string) {
    if (process.platform === 'win32') return;
    const numbers = HANDLED_SIGNALS.map((signal) => String(constants.signals[signal]));
    const env = { PATH: process.env['PATH'] };
    const shell = spawn('/bin/sh', ['-c', SCRIPT, 'sh', mark, ...numbers], {
      env,
      stdio: ['pipe', 'pipe', 'ignore'],
    });
    this.#shell = shell;
    // An image may have no shell.
    shell.on('error', () => this.close()).on('exit', () => this.close());
    shell.stdin?.on('error', () => this.close());
    let rest = '';
    shell.stdout?.on('data', (bytes) => {
      const lines = `${rest}${bytes}`.split('\n');
      rest = lines.pop()!;
      for (const line of lines) {
        if (line === '') this.#questions.shift()?.();
        else this.#reports = [...this.#recentReports(), { number: Number(line), atMs: performance.now() }];
      }
    });
  }

  get isRunning(): boolean {
    return this.#shell !== undefined;
  }

  /** Tells the shell which process to kill, and resolves when it has reported its signals so far. */
  sync(commandPid: number | undefined): Promise<void> {
    return new Promise((resolve) => {
      if (this.#shell === undefined) return resolve();
      const timer = setTimeout(resolve, WAIT_MS);
      this.#questions.push(() => {
        clearTimeout(timer);
        resolve();
      });
      this.#shell.stdin?.write(`${commandPid ?? ''}\n`);
    });
  }

  /** Returns whether the shell has got `signal` too, once for each time. Call `sync` first. */
  takeReport(signal: NodeJS.Signals): boolean {
    this.#reports = this.#recentReports();
    const at = this.#reports.findIndex(({ number }) => number === constants.signals[signal]);
    if (at >= 0) this.#reports.splice(at, 1);
    return at >= 0;
  }

  forgetReports(): void {
    this.#reports = [];
  }

  close(): void {
    this.#shell?.kill('SIGKILL');
    this.#shell = undefined;
    for (const answer of this.#questions.splice(0)) answer();
  }

  #recentReports(): { readonly number: number; readonly atMs: number }[] {
    return this.#reports.filter(({ atMs }) => performance.now() - atMs < WAIT_MS);
  }
}
