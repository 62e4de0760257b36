/**
 * `kvorum lock` and `kvorum elect`.
 *
 * Invariants:
 * - As long as this process is running, the child command runs only while the lock is held.
 * - The lock is released when the command exits for any reason.
 * - The exit status is that of the command, 128 + N if signal N killed it, or 1 if the lock was lost.
 */

import { type ChildProcess, spawn } from 'node:child_process';
import type { Command } from 'commander';
import type { ContendOptions, Lock } from '../../client/types/lease_types.ts';
import type { Store } from '../../client/types/store_types.ts';
import { parseDurationMs } from '../../foundation/durations.ts';
import { KvError } from '../../foundation/errors.ts';
import { leaseText } from '../../wire/commands/lease_codec.ts';
import { type GlobalOptions, withStore } from '../endpoints.ts';
import { isInScript } from '../terminal/input.ts';
import { displayBytes, displayKey, note, print, printJson } from '../terminal/output.ts';
import { onSignals, signalExitStatus, type TerminationSignal } from '../terminal/signals.ts';
import { waitForSignal } from './lease_commands.ts';

/** Grace period between SIGTERM and SIGKILL after the lock is lost. */
const KILL_GRACE_MS = 10_000;

interface AcquireFlags {
  ttl?: string;
  wait?: string;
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
    .option('--wait <time>', 'maximum time to wait for the lock')
    .addHelpText(
      'after',
      `
The command receives KVORUM_LOCK_KEY, KVORUM_LOCK_FENCE and KVORUM_LOCK_LEASE in its environment. It is terminated if the lock is lost.

Examples:
  kvorum lock jobs/nightly -- ./nightly.sh
  kvorum lock jobs/nightly --wait 5000 -- sh -c 'echo "fence $KVORUM_LOCK_FENCE"'`,
    )
    .action((name: string, command: string[], flags: AcquireFlags) =>
      withStore(globals(), async (store) => {
        const lock = await runInterruptible((signal) =>
          store.lock(name, { ...parseAcquireFlags(flags), signal }),
        );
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
    .option('--wait <time>', 'maximum time to wait for leadership')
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

function parseAcquireFlags({ ttl, wait }: AcquireFlags): ContendOptions {
  return {
    ttlMs: ttl === undefined ? undefined : parseDurationMs('--ttl', ttl),
    timeoutMs: wait === undefined ? undefined : parseDurationMs('--wait', wait),
  };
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

/**
 * Runs a command while holding the lock and returns its exit status.
 * @throws KvError if the lock is lost or the command cannot start.
 */
async function runWithLock(lock: Lock, [command = '', ...args]: readonly string[]): Promise<number> {
  const child = spawn(command, args, {
    stdio: [isInScript() ? 'ignore' : 'inherit', 'inherit', 'inherit'],
    env: {
      ...process.env,
      KVORUM_LOCK_KEY: displayBytes(lock.key),
      KVORUM_LOCK_FENCE: String(lock.fence),
      KVORUM_LOCK_LEASE: leaseText(lock.lease),
    },
  });
  // A terminal sends SIGINT to the whole process group, so the child has already received it.
  const forwardSignal = (signal: TerminationSignal): void => {
    if (signal !== 'SIGINT' || process.stdin.isTTY !== true) child.kill(signal);
  };
  const removeHandlers = onSignals(forwardSignal);
  let killTimer: NodeJS.Timeout | undefined;
  const terminateChild = (): void => {
    note('kvorum: lock lost, terminating the command');
    child.kill('SIGTERM');
    killTimer = setTimeout(() => child.kill('SIGKILL'), KILL_GRACE_MS);
  };
  lock.signal.addEventListener('abort', terminateChild, { once: true });
  if (lock.signal.aborted) terminateChild();
  try {
    const status = await waitForExit(child, command);
    if (lock.signal.aborted) throw lock.signal.reason;
    return status;
  } finally {
    lock.signal.removeEventListener('abort', terminateChild);
    clearTimeout(killTimer);
    removeHandlers();
  }
}

function waitForExit(child: ChildProcess, command: string): Promise<number> {
  return new Promise((resolve, reject) => {
    child.once('error', (cause) =>
      reject(new KvError('NOT_FOUND', `cannot run ${JSON.stringify(command)}: ${cause.message}`, { cause })),
    );
    child.once('close', (code, signal) => resolve(signal === null ? (code ?? 1) : signalExitStatus(signal)));
  });
}

async function campaignAndHold(
  store: Store,
  name: string,
  value: string,
  flags: AcquireFlags,
  json: boolean,
): Promise<void> {
  const leadership = await runInterruptible((signal) =>
    store.election(name).campaign(value, { ...parseAcquireFlags(flags), signal }),
  );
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
