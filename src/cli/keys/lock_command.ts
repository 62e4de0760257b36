/**
 * `kvorum lock` and `kvorum elect`.
 *
 * Invariants:
 * - As long as this process is running, the child command runs only while the lock is held.
 * - The lock is released when the command exits for any reason.
 * - The exit status is that of the command, 128 + N if signal N killed it, or 1 if the lock was lost.
 */

import type { Command } from 'commander';
import { isLockHeldError } from '../../client/recipes/waiting.ts';
import type { ContendOptions, Lock } from '../../client/types/lease_types.ts';
import type { Store } from '../../client/types/store_types.ts';
import { parseDurationMs } from '../../foundation/durations.ts';
import { KvError } from '../../foundation/errors.ts';
import { leaseText } from '../../wire/commands/lease_codec.ts';
import { type GlobalOptions, withStore } from '../endpoints.ts';
import { displayBytes, displayKey, EXIT_FAILED, fail, note, print, printJson } from '../terminal/output.ts';
import { onSignals, signalExitStatus } from '../terminal/signals.ts';
import { waitForSignal } from './lease_commands.ts';
import { runWithLock } from './locked_run.ts';

/** EX_TEMPFAIL of sysexits.h, which few commands use themselves. */
const EXIT_HELD = 75;
const MAX_EXIT_STATUS = 255;
const HELD_STATUS_HELP = `exit status if another client still holds it after --wait (default ${EXIT_HELD} with --wait 0, otherwise ${EXIT_FAILED})`;

interface AcquireFlags {
  ttl?: string;
  wait?: string;
  heldStatus?: string;
}

export function addLockCommands(program: Command): void {
  const globals = (): GlobalOptions => program.opts<GlobalOptions>();

  program
    .command('lock')
    .description('run a command while holding a lock; without a command: hold it until Ctrl-C')
    .argument('<name>')
    .argument('[command...]', 'command to run, after --')
    .option(
      '--ttl <time>',
      "TTL of the lock's lease, which releases the lock if its holder dies (default 1m; a bare number is milliseconds)",
    )
    .option('--wait <time>', 'maximum time to wait for the lock; 0 takes only a free lock')
    .option('--held-status <number>', HELD_STATUS_HELP)
    .addHelpText(
      'after',
      `
The command receives KVORUM_LOCK_KEY, KVORUM_LOCK_FENCE and KVORUM_LOCK_LEASE in its environment. It is terminated with its subprocesses if the lock is lost.

Examples:
  kvorum lock jobs/nightly -- ./nightly.sh
  kvorum lock jobs/nightly --wait 0 -- ./nightly.sh
  kvorum lock jobs/nightly --wait 5000 -- sh -c 'echo "fence $KVORUM_LOCK_FENCE"'`,
    )
    .action((name: string, command: string[], flags: AcquireFlags) =>
      withStore(globals(), async (store) => {
        if (command[0] === '') throw new KvError('INVALID_ARGUMENT', 'the command is empty');
        const lock = await acquire(flags, globals().json === true, (options) => store.lock(name, options));
        if (lock === undefined) return;
        try {
          if (command.length === 0) await holdLock(lock, globals().json === true);
          else process.exitCode = await runWithLock(lock, command);
        } finally {
          await releaseOrWarn(() => lock.release());
        }
      }),
    );

  program
    .command('elect')
    .description(
      'campaign in an election and hold leadership until Ctrl-C; with --listen, observe the election',
    )
    .argument('<name>')
    .argument('[value]')
    .option('--listen', 'print the current leader and every change, without campaigning')
    .option(
      '--ttl <time>',
      "TTL of the leader's lease, which ends its leadership if it dies (default 1m; a bare number is milliseconds)",
    )
    .option('--wait <time>', 'maximum time to wait for leadership; 0 leads only if there is no leader')
    .option('--held-status <number>', HELD_STATUS_HELP)
    .addHelpText(
      'after',
      '\nExamples:\n  kvorum elect scheduler 10.0.0.7:9000\n  kvorum elect scheduler --listen',
    )
    .action((name: string, value: string | undefined, flags: AcquireFlags & { listen?: boolean }) => {
      if (flags.listen === true && value !== undefined)
        throw new KvError('INVALID_ARGUMENT', '--listen takes no VALUE: it only observes the election');
      if (flags.listen !== true && value === undefined)
        throw new KvError(
          'INVALID_ARGUMENT',
          'missing VALUE: specify one to campaign, or use --listen to observe',
        );
      return withStore(globals(), (store) =>
        value === undefined
          ? listen(store, name, globals().json === true)
          : campaignAndHold(store, name, value, flags, globals().json === true),
      );
    });
}

/** Sets the exit status and returns undefined if the lock stays held, or a signal ends the wait. */
async function acquire<T>(
  { ttl, wait, heldStatus }: AcquireFlags,
  json: boolean,
  take: (options: ContendOptions) => Promise<T>,
): Promise<T | undefined> {
  const ttlMs = ttl === undefined ? undefined : parseDurationMs('--ttl', ttl);
  const timeoutMs = wait === undefined ? undefined : parseDurationMs('--wait', wait, 0);
  const status = parseHeldStatus(heldStatus, timeoutMs);
  try {
    return await runInterruptible((signal) => take({ ttlMs, timeoutMs, signal }));
  } catch (error) {
    if (!isLockHeldError(error)) throw error;
    if (status !== 0) fail(error, json);
    process.exitCode = status;
    return undefined;
  }
}

function parseHeldStatus(text: string | undefined, timeoutMs: number | undefined): number {
  // Scripts for releases up to 0.5.0, which had no --wait 0, expect status 1 after a wait.
  if (text === undefined) return timeoutMs === 0 ? EXIT_HELD : EXIT_FAILED;
  if (timeoutMs === undefined) throw new KvError('INVALID_ARGUMENT', '--held-status needs --wait');
  if (/^\d+$/.test(text) && Number(text) <= MAX_EXIT_STATUS) return Number(text);
  const message = `--held-status is ${JSON.stringify(text)}, allowed: 0 to ${MAX_EXIT_STATUS}`;
  throw new KvError('INVALID_ARGUMENT', message);
}

/**
 * Calls `release` and only warns on a `KvError`, because the command's result is still valid. Other clients
 * then wait for the lease to expire.
 */
async function releaseOrWarn(release: () => Promise<void>): Promise<void> {
  try {
    await release();
  } catch (error) {
    if (!(error instanceof KvError)) throw error;
    note(`kvorum: release failed, the key will expire with its lease: ${error.message}`);
  }
}

/**
 * Calls `run` and aborts it on a termination signal. In that case, sets the exit status for the signal and
 * returns undefined.
 */
export async function runInterruptible<T>(run: (signal: AbortSignal) => Promise<T>): Promise<T | undefined> {
  const stop = new AbortController();
  const removeHandlers = onSignals((signal) => {
    process.exitCode = signalExitStatus(signal);
    stop.abort();
  });
  try {
    return await run(stop.signal);
  } catch (error) {
    if (stop.signal.aborted) return undefined;
    throw error;
  } finally {
    removeHandlers();
  }
}

/**
 * Holds the lock until a termination signal arrives.
 * @throws KvError if the lock is lost.
 */
async function holdLock(lock: Lock, json: boolean): Promise<void> {
  const key = displayBytes(lock.key);
  await waitForSignal(lock.signal, () => {
    if (json) printJson({ key, fence: lock.fence, lease: leaseText(lock.lease) });
    else print(displayKey(lock.key));
  });
}

async function campaignAndHold(
  store: Store,
  name: string,
  value: string,
  flags: AcquireFlags,
  json: boolean,
): Promise<void> {
  const leadership = await acquire(flags, json, (options) => store.election(name).campaign(value, options));
  if (leadership === undefined) return;
  try {
    const key = displayBytes(leadership.key);
    await waitForSignal(leadership.signal, () => {
      if (json) printJson({ key, value, fence: leadership.fence, lease: leaseText(leadership.lease) });
      else print(`${displayKey(leadership.key)}\n${value}`);
    });
  } finally {
    await releaseOrWarn(() => leadership.resign());
  }
}

async function listen(store: Store, name: string, json: boolean): Promise<void> {
  const stop = new AbortController();
  const removeHandlers = onSignals(() => stop.abort());
  try {
    for await (const leader of store.election(name).observe({ signal: stop.signal })) {
      const [key, value] = [displayBytes(leader.key), displayBytes(leader.value)];
      if (json) {
        const { fence, revision } = leader;
        printJson({ key, value, fence, revision, lease: leaseText(leader.lease) });
      } else print(`${displayKey(leader.key)}\n${value}`);
    }
  } finally {
    removeHandlers();
  }
}
