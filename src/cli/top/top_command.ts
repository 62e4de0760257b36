/** `kvorum top`: a live view of the cluster's members and their load. */
import { setTimeout as sleep } from 'node:timers/promises';
import type { Command } from 'commander';
import type { AdminClient } from '../../client/cluster/admin.ts';
import { parseDurationMs } from '../../foundation/durations.ts';
import { KvError } from '../../foundation/errors.ts';
import { type GlobalOptions, withAdmin } from '../endpoints.ts';
import { note, print, printJson } from '../terminal/output.ts';
import { onSignals, signalExitStatus, type TerminationSignal } from '../terminal/signals.ts';
import { type ClusterSample, takeSample, viewOf } from './cluster_sample.ts';
import { LiveScreen } from './live_screen.ts';
import { plainTable, topLines } from './top_lines.ts';

/** The delay between the first two samples, which the initial rates are computed from. */
const FIRST_INTERVAL_MS = 1_000;
const MIN_INTERVAL_MS = 100;

export function addTop(program: Command): void {
  program
    .command('top')
    .description('watch the members: who leads, how far they are, how busy and how quick')
    .option('--interval <time>', 'between two looks', '2s')
    .option('--once', 'print one plain table and end; so it is where the output is no terminal')
    .addHelpText('after', '\nExamples:\n  kvorum top\n  kvorum top --once\n  kvorum top --json')
    .action(({ interval, once }: { interval: string; once?: boolean }) => {
      const globals = program.opts<GlobalOptions>();
      const intervalMs = parseDurationMs('--interval', interval, MIN_INTERVAL_MS);
      const isLive = once !== true && globals.json !== true && canRedraw();
      return withAdmin(globals, (admin) =>
        isLive ? runLive(admin, intervalMs) : printOnce(admin, globals.json === true),
      );
    });
}

/** Returns whether stdout is a terminal that supports redrawing. */
const canRedraw = (): boolean =>
  process.stdout.isTTY === true && !['dumb', '', undefined].includes(process.env['TERM']);

async function printOnce(admin: AdminClient, isJson: boolean): Promise<void> {
  const before = await takeSample(admin, undefined);
  await sleep(FIRST_INTERVAL_MS);
  const view = viewOf(before, await takeSample(admin, before));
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
    screen.draw(topLines(viewOf(before, now), { columns, rows, hasColours }, clock, problem));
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
    for (let waitMs = FIRST_INTERVAL_MS; await sleepUnlessAborted(waitMs, quit.signal); waitMs = intervalMs) {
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

/** Sleeps for `ms`. Returns false if the signal aborts. */
async function sleepUnlessAborted(ms: number, signal: AbortSignal): Promise<boolean> {
  try {
    await sleep(ms, undefined, { signal });
  } catch (error) {
    if (!signal.aborted) throw error;
  }
  return !signal.aborted;
}
