/**
 * `kvorum top`: a live view of the cluster's members and their load. It uses the terminal's alternate screen,
 * redraws in place and reads single key presses.
 *
 * Invariant: the terminal is restored by `close` and on any exit that the process can observe.
 */

import type { ReadStream, WriteStream } from 'node:tty';
import type { Command } from 'commander';
import type { AdminClient } from '../../client/cluster/admin.ts';
import { KvError } from '../../foundation/errors.ts';
import { sleep } from '../../foundation/pacing/sleep.ts';
import { realPorts } from '../../foundation/real_ports.ts';
import { parseDurationMs } from '../../foundation/wording/durations.ts';
import { type ClusterSample, viewOf } from '../../service/cluster_view.ts';
import type { MembersResponse } from '../../wire/messages/messages.ts';
import { type GlobalOptions, withAdmin } from '../endpoints.ts';
import { isInScript } from '../terminal/input.ts';
import { note, print, printJson } from '../terminal/output.ts';
import { onSignals, signalExitStatus, type TerminationSignal } from '../terminal/signals.ts';
import { plainTable, topLines } from './top_lines.ts';

/** The delay between the first two samples, which the initial rates are computed from. */
const FIRST_INTERVAL_MS = 1_000;
const MIN_INTERVAL_MS = 100;

export function addTop(program: Command): void {
  program
    .command('top')
    .description('show a live view of the members: role, progress, request rate and latency')
    .option('--interval <time>', 'refresh interval', '2s')
    .option('--once', 'print one plain table and exit (the default if the output is not a terminal)')
    .addHelpText('after', '\nExamples:\n  kvorum top\n  kvorum top --once\n  kvorum top --json')
    .action(({ interval, once }: { interval: string; once?: boolean }) => {
      const globals = program.opts<GlobalOptions>();
      const intervalMs = parseDurationMs('--interval', interval, MIN_INTERVAL_MS);
      const isLive = once !== true && globals.json !== true && canRedraw() && !isInScript();
      return withAdmin(globals, (admin) =>
        isLive ? runLive(admin, intervalMs) : printOnce(admin, globals.json === true),
      );
    });
}

/** Returns whether stdout is a terminal that supports redrawing. */
const canRedraw = (): boolean =>
  process.stdout.isTTY === true && !['dumb', '', undefined].includes(process.env['TERM']);

/** @throws KvError when no node answers */
async function takeSample(
  admin: AdminClient,
  before: ClusterSample | undefined,
  signal?: AbortSignal,
): Promise<ClusterSample> {
  const [nodes, members] = await Promise.all([
    admin.clusterStatus({ signal }),
    admin.members({ signal }).catch((error: unknown): MembersResponse | undefined => {
      // The member list is unavailable without a leader.
      if (error instanceof KvError && error.retryable) return undefined;
      throw error;
    }),
  ]);
  return { nodes, members: members?.members ?? before?.members ?? [] };
}

async function printOnce(admin: AdminClient, isJson: boolean): Promise<void> {
  const before = await takeSample(admin, undefined);
  await sleep(realPorts(), FIRST_INTERVAL_MS);
  const view = viewOf(before, await takeSample(admin, before), Date.now());
  if (isJson) return printJson(view);
  print(plainTable(view));
  for (const one of view.notes) note(one);
  if (view.leader === 0) note('no leader at the moment');
}

async function runLive(admin: AdminClient, intervalMs: number): Promise<void> {
  // Sample before entering full-screen mode, so that an unreachable cluster is reported as a normal error.
  let now: ClusterSample = await takeSample(admin, undefined);
  let before: ClusterSample | undefined;
  let problem = '';
  const quit = new AbortController();
  const draw = (): void => {
    const { columns = 80, rows = 24 } = process.stdout;
    const hasColours = (process.env['NO_COLOR'] ?? '') === '';
    const clock = new Date().toTimeString().slice(0, 8);
    screen.draw(topLines(viewOf(before, now, Date.now()), { columns, rows, hasColours }, clock, problem));
  };
  const screen = new LiveScreen({
    input: process.stdin,
    output: process.stdout,
    onQuit: () => quit.abort(),
    onRedraw: draw,
  });
  let endedBy: TerminationSignal | undefined;
  const restoreSignals = onSignals((signal) => {
    endedBy = signal;
    quit.abort();
  });
  // Restore the terminal immediately, even if a request is in flight.
  quit.signal.addEventListener('abort', () => screen.close(), { once: true });
  screen.open();
  try {
    draw();
    for (let waitMs = FIRST_INTERVAL_MS; ; waitMs = intervalMs) {
      await sleep(realPorts(), waitMs, quit.signal);
      if (quit.signal.aborted) break;
      try {
        const next = await takeSample(admin, now, quit.signal);
        [before, now, problem] = [now, next, ''];
      } catch (error) {
        if (quit.signal.aborted) break;
        if (!(error instanceof KvError && error.retryable)) throw error;
        // No node responded. Show all as down until one does.
        [before, now, problem] = [undefined, { nodes: [], members: now.members }, error.message];
      }
      draw();
    }
  } finally {
    screen.close();
    restoreSignals();
  }
  if (endedBy !== undefined) process.exitCode = signalExitStatus(endedBy);
}

/** Switches to the alternate screen, hides the cursor and disables line wrapping. */
const ENTER_ALT_SCREEN = '\x1b[?1049h\x1b[?25l\x1b[?7l';
const LEAVE_ALT_SCREEN = '\x1b[?7h\x1b[?25h\x1b[?1049l';
const HOME = '\x1b[H';
const CLEAR_LINE = '\x1b[K';
const CLEAR_BELOW = '\x1b[J';

/** Includes Ctrl-C and Ctrl-D, which arrive as plain input in raw mode. */
const QUIT_KEYS = ['q', 'Q', '\x03', '\x04'];
const CTRL_Z = '\x1a';
const RESUME_FALLBACK_MS = 50;

interface LiveScreenOptions {
  readonly input: ReadStream;
  readonly output: WriteStream;
  /** Called when the user presses a quit key. */
  readonly onQuit: () => void;
  /** Called when the screen must be redrawn. */
  readonly onRedraw: () => void;
}

class LiveScreen {
  readonly #options: LiveScreenOptions;
  #isOpen = false;
  #resumeTimer: NodeJS.Timeout | undefined;

  constructor(options: LiveScreenOptions) {
    this.#options = options;
  }

  open(): void {
    const { input, output, onRedraw } = this.#options;
    this.#enter();
    // An earlier prompt leaves the input paused.
    input.on('data', this.#onKeys).resume();
    output.on('resize', onRedraw);
    process.on('SIGCONT', this.#onContinued);
    process.on('exit', this.#leave);
    // Leave the alternate screen before the error is printed, or the message would vanish with it.
    process.on('uncaughtExceptionMonitor', this.#leave);
  }

  draw(lines: readonly string[]): void {
    const { output } = this.#options;
    // Skip this frame if the terminal has not consumed the previous one.
    if (!this.#isOpen || output.writableNeedDrain) return;
    output.write(HOME + lines.map((line) => line + CLEAR_LINE).join('\r\n') + CLEAR_BELOW);
  }

  close(): void {
    const { input, output, onRedraw } = this.#options;
    this.#leave();
    clearTimeout(this.#resumeTimer);
    input.off('data', this.#onKeys);
    // Otherwise stdin would keep the process alive.
    input.pause();
    output.off('resize', onRedraw);
    process.off('SIGCONT', this.#onContinued);
    process.off('exit', this.#leave);
    process.off('uncaughtExceptionMonitor', this.#leave);
  }

  #enter(): void {
    const { input, output } = this.#options;
    this.#isOpen = true;
    if (input.isTTY) input.setRawMode(true);
    output.write(ENTER_ALT_SCREEN);
  }

  readonly #leave = (): void => {
    if (!this.#isOpen) return;
    const { input, output } = this.#options;
    this.#isOpen = false;
    output.write(LEAVE_ALT_SCREEN);
    if (input.isTTY) input.setRawMode(false);
  };

  readonly #onKeys = (keys: Buffer): void => {
    for (const key of keys.toString('latin1')) {
      if (QUIT_KEYS.includes(key)) return this.#options.onQuit();
      if (key !== CTRL_Z) continue;
      this.#leave();
      process.kill(process.pid, 'SIGTSTP');
      // Without a job-control shell, the kernel discards SIGTSTP and no SIGCONT follows. Resume on a timer.
      this.#resumeTimer = setTimeout(this.#onContinued, RESUME_FALLBACK_MS);
    }
  };

  /** Restores the screen after Ctrl-Z and `fg`. */
  readonly #onContinued = (): void => {
    this.#leave();
    this.#enter();
    this.#options.onRedraw();
  };
}
