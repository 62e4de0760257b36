/**
 * `kvorum lock` and `kvorum elect`.
 *
 * Invariants:
 * - As long as this process is running, the child command runs only while the lock is held.
 * - The lock is released when the command exits for any reason.
 * - The exit status is that of the command, 128 + N if signal N killed it, or 1 if the lock was lost.
 *   lock_signals.ts says when this process dies of a signal instead.
 */

import type { Command } from 'commander';
import { isLockHeldError } from '../../client/recipes/waiting.ts';
import type { ContendOptions, Held, Lock } from '../../client/types/lease_types.ts';
import type { AnyKey, Store } from '../../client/types/store_types.ts';
import { KvError } from '../../foundation/errors.ts';
import { parseDurationMs } from '../../foundation/wording/durations.ts';
import { leaseText } from '../../wire/commands/lease_codec.ts';
import { type GlobalOptions, withStore } from '../endpoints.ts';
import { type KeyFlags, lockName, TEXT_OPTION, TUPLE_OPTION } from '../keys/key_syntax.ts';
import { waitForSignal } from '../keys/lease_commands.ts';
import { displayBytes, displayKey, EXIT_FAILED, fail, note, print, printJson } from '../terminal/output.ts';
import { shell } from '../terminal/shell_line.ts';
import { exitCleanlyAfterHangup, onSignals } from '../terminal/signals.ts';
import { LockSignals } from './lock_signals.ts';
import { runWithLock } from './locked_run.ts';

/** EX_TEMPFAIL of sysexits.h, which few commands use themselves. */
const EXIT_HELD = 75;
const MAX_EXIT_STATUS = 255;
const HELD_STATUS_HELP = `exit status if another client still holds it after --wait (default ${EXIT_HELD} with --wait 0, otherwise ${EXIT_FAILED})`;

interface AcquireFlags extends KeyFlags {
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
      "TTL of the lock's lease, which releases the lock if its holder dies (default 1m)",
    )
    .option('--wait <time>', 'maximum time to wait for the lock; 0 takes only a free lock')
    .option('--held-status <number>', HELD_STATUS_HELP)
    .option(...TUPLE_OPTION)
    .option(...TEXT_OPTION)
    .addHelpText(
      'after',
      `
The command receives KVORUM_LOCK_KEY, KVORUM_LOCK_FENCE and KVORUM_LOCK_LEASE in its environment. It is terminated with its subprocesses if the lock is lost.
That is SIGTERM, and SIGKILL after 10 seconds; the exit status is then 1, and otherwise the command's.
Signals are forwarded to the command, and the lock is held until it exits. A daemon does not keep the lock.
With --held-status 0, a held lock prints nothing.

Examples:
  kvorum lock locks/nightly -- ./nightly.sh
  kvorum lock locks/nightly --wait 0 -- ./nightly.sh
  kvorum lock locks/nightly --wait 5s -- sh -c 'echo "fence $KVORUM_LOCK_FENCE"'`,
    )
    .action((input: string, command: string[], flags: AcquireFlags) =>
      withStore(globals(), async (store) => {
        if (command[0] === '') throw new KvError('INVALID_ARGUMENT', 'the command is empty');
        const json = globals().json === true;
        const name = lockName(input, flags);
        await whileHolding(
          flags,
          json,
          (options) => store.lock(name, options),
          (lock, signals) =>
            command.length === 0 ? holdLock(lock, json, signals) : runWithLock(lock, command, signals),
        );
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
    .option('--ttl <time>', "TTL of the leader's lease, which ends its leadership if it dies (default 1m)")
    .option('--wait <time>', 'maximum time to wait for leadership; 0 leads only if there is no leader')
    .option('--held-status <number>', HELD_STATUS_HELP)
    .option(...TUPLE_OPTION)
    .option(...TEXT_OPTION)
    .addHelpText(
      'after',
      '\nExamples:\n  kvorum elect locks/scheduler 10.0.0.7:9000\n  kvorum elect locks/scheduler --listen',
    )
    .action((input: string, value: string | undefined, flags: AcquireFlags & { listen?: boolean }) => {
      if (flags.listen === true && value !== undefined)
        throw new KvError('INVALID_ARGUMENT', '--listen takes no VALUE: it only observes the election');
      if (flags.listen !== true && value === undefined)
        throw new KvError(
          'INVALID_ARGUMENT',
          'missing VALUE: specify one to campaign, or use --listen to observe',
        );
      const name = lockName(input, flags);
      return withStore(globals(), (store) =>
        value === undefined
          ? listen(store, name, globals().json === true)
          : campaignAndHold(store, name, value, flags, globals().json === true),
      );
    });
}

/** Takes a lock or leadership, calls `use` unless a signal has come, and releases it. */
async function whileHolding<T extends Held>(
  flags: AcquireFlags,
  json: boolean,
  take: (options: ContendOptions) => Promise<T>,
  use: (held: T, signals: LockSignals) => Promise<void>,
): Promise<void> {
  if (shell.line === undefined) exitCleanlyAfterHangup();
  const signals = new LockSignals();
  let held: T | undefined;
  try {
    held = await acquire(flags, json, signals.interrupted, take);
    if (held !== undefined && !signals.interrupted.aborted) await use(held, signals);
  } finally {
    await releaseOrWarn(async () => held?.[Symbol.asyncDispose]()).finally(() => signals.close());
  }
}

/** Returns undefined if `signal` ends the wait. If the lock stays held, it also sets the exit status. */
async function acquire<T>(
  { ttl, wait, heldStatus }: AcquireFlags,
  json: boolean,
  signal: AbortSignal,
  take: (options: ContendOptions) => Promise<T>,
): Promise<T | undefined> {
  const ttlMs = ttl === undefined ? undefined : parseDurationMs('--ttl', ttl);
  const timeoutMs = wait === undefined ? undefined : parseDurationMs('--wait', wait, 0);
  const status = parseHeldStatus(heldStatus, timeoutMs);
  try {
    return await take({ ttlMs, timeoutMs, signal });
  } catch (error) {
    if (signal.aborted) return undefined;
    if (!isLockHeldError(error)) throw error;
    if (status !== 0) fail(error, json);
    process.exitCode = status;
    return undefined;
  }
}

function parseHeldStatus(text: string | undefined, timeoutMs: number | undefined): number {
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
 * Holds the lock until a termination signal arrives.
 * @throws KvError if the lock is lost.
 */
async function holdLock(lock: Lock, json: boolean, signals: LockSignals): Promise<void> {
  const key = displayBytes(lock.key);
  signals.close();
  await waitForSignal(lock.signal, () => {
    if (json) printJson({ key, fence: lock.fence, lease: leaseText(lock.lease) });
    else print(displayKey(lock.key));
  });
}

async function campaignAndHold(
  store: Store,
  name: AnyKey,
  value: string,
  flags: AcquireFlags,
  json: boolean,
): Promise<void> {
  const campaign = (options: ContendOptions) => store.election(name).campaign(value, options);
  await whileHolding(flags, json, campaign, async (leadership, signals) => {
    const key = displayBytes(leadership.key);
    signals.close();
    await waitForSignal(leadership.signal, () => {
      if (json) printJson({ key, value, fence: leadership.fence, lease: leaseText(leadership.lease) });
      else print(`${displayKey(leadership.key)}\n${value}`);
    });
  });
}

async function listen(store: Store, name: AnyKey, json: boolean): Promise<void> {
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
