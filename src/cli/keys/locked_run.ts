/**
 * Runs the command of `kvorum lock`.
 *
 * Invariants:
 * - After a signal or the loss of the lock, the run ends only when all of the command's processes have.
 * - While the lock is held, the command itself is never killed: it may handle a signal as it likes.
 * - A command that exits undisturbed may leave processes behind, such as a daemon.
 */
import type { ChildProcess } from 'node:child_process';
import { closeSync, openSync } from 'node:fs';
import { setTimeout as delay } from 'node:timers/promises';
import type { Lock } from '../../client/types/lease_types.ts';
import { KvError } from '../../foundation/errors.ts';
import { leaseText } from '../../wire/commands/lease_codec.ts';
import { isInScript } from '../terminal/input.ts';
import { displayBytes, EXIT_FAILED, note } from '../terminal/output.ts';
import { onSignals, signalExitStatus, type TerminationSignal } from '../terminal/signals.ts';
import { type Member, ProcessTree } from './process_tree.ts';

/** Grace period between SIGTERM and SIGKILL. */
const KILL_GRACE_MS = 10_000;
/** How long subprocesses may handle SIGINT before they get SIGTERM. */
const INTERRUPT_GRACE_MS = 2_000;
/** How often the processes are listed while the command runs, and while they are ending. */
const TRACK_MS = 2_000;
const POLL_MS = 50;

/**
 * Runs a command while holding the lock and returns its exit status.
 * @throws KvError if the lock is lost or the command cannot start.
 */
export async function runWithLock(lock: Lock, command: readonly string[]): Promise<number> {
  lock.signal.throwIfAborted();
  const received = new Set<NodeJS.Signals>();
  let work: Work | undefined;
  // Listen before the command starts, or an early signal would end only this process.
  const removeHandlers = onSignals((signal) => {
    received.add(signal);
    work?.forward(signal);
  });
  try {
    const tree = new ProcessTree(command, isInScript() ? 'ignore' : 'inherit', {
      ...process.env,
      KVORUM_LOCK_KEY: displayBytes(lock.key),
      KVORUM_LOCK_FENCE: String(lock.fence),
      KVORUM_LOCK_LEASE: leaseText(lock.lease),
    });
    work = new Work(tree);
    const exited = waitForExit(tree.child);
    await Promise.race([exited, new Promise((resolve) => lock.signal.addEventListener('abort', resolve))]);
    if (tree.child.signalCode !== null) received.add(tree.child.signalCode);
    if (received.has('SIGINT')) await work.waitForEnd(INTERRUPT_GRACE_MS, lock.signal);
    if (received.size > 0 || lock.signal.aborted) {
      // Signal first, because a write to a paused terminal blocks.
      const ended = work.terminate(lock.signal.aborted);
      if (lock.signal.aborted) note('kvorum: lock lost, terminating the command');
      await ended;
    }
    lock.signal.throwIfAborted();
    return await exited;
  } finally {
    work?.close();
    removeHandlers();
  }
}

/** Decides which of the command's processes get which signal. */
class Work {
  readonly #tree: ProcessTree;
  readonly #tracker: NodeJS.Timeout;
  /** Those that have had SIGTERM. Many programs skip their cleanup at a second one. */
  readonly #terminated = new Set<string>();
  /** For an exit that cannot wait, as after a crash or a broken output pipe. */
  readonly #onExit = (): void => {
    process.exitCode ||= EXIT_FAILED;
    this.#tree.signal('SIGKILL');
  };

  constructor(tree: ProcessTree) {
    this.#tree = tree;
    this.#tracker = setInterval(() => tree.members(), TRACK_MS);
    process.on('exit', this.#onExit);
  }

  forward(signal: TerminationSignal): void {
    const members = this.#tree.members();
    if (signal === 'SIGTERM') return this.#sendTerm(members);
    // A terminal sends SIGINT to the whole process group, so all have already received it.
    if (signal === 'SIGINT' && process.stdin.isTTY) return;
    // SIGHUP may ask the command to reload, and SIGINT may come from a terminal that is not stdin.
    const isForAll = signal === 'SIGINT' && !hasTerminal();
    this.#tree.signal(signal, isForAll ? members : members.filter(({ pid }) => pid === this.#tree.child.pid));
  }

  async waitForEnd(limitMs: number, stop: AbortSignal): Promise<void> {
    for await (const _ of this.#survivors(limitMs)) if (stop.aborted) return;
  }

  /** Resolves when no process is left. */
  async terminate(isLockLost: boolean): Promise<void> {
    const isNew = ({ identity }: Member): boolean => !this.#terminated.has(identity);
    if (isLockLost || this.#terminated.size === 0) this.#sendTerm(this.#tree.members());
    for await (const members of this.#survivors(KILL_GRACE_MS)) {
      // A new process whose parent survived SIGTERM may be that parent's cleanup.
      const pids = new Set(members.map(({ pid }) => pid));
      this.#sendTerm(members.filter((member) => isNew(member) && !pids.has(member.parent)));
    }
    let hasNoted = false;
    for await (const members of this.#survivors(Number.POSITIVE_INFINITY)) {
      this.#tree.signal('SIGKILL', members);
      if (!hasNoted)
        note(`kvorum: sent SIGKILL, waiting for pid ${members.map(({ pid }) => pid).join(', ')}`);
      hasNoted = true;
    }
  }

  close(): void {
    clearInterval(this.#tracker);
    process.off('exit', this.#onExit);
  }

  #sendTerm(members: Member[]): void {
    for (const { identity } of members) this.#terminated.add(identity);
    this.#tree.signal('SIGTERM', members);
  }

  /** Yields the running processes repeatedly, until there are none or the time has passed. */
  async *#survivors(limitMs: number): AsyncGenerator<Member[]> {
    for (const endMs = performance.now() + limitMs; performance.now() < endMs; await delay(POLL_MS)) {
      let members = this.#tree.members();
      // One listing misses a process that forks and exits while it is read.
      if (members.length === 0) members = this.#tree.members();
      if (members.length === 0) return;
      yield members;
    }
  }
}

function hasTerminal(): boolean {
  try {
    closeSync(openSync('/dev/tty', 'r'));
    return true;
  } catch {
    // Only a process with a controlling terminal can open it.
    return false;
  }
}

function waitForExit(child: ChildProcess): Promise<number> {
  return new Promise((resolve, reject) => {
    child.once('error', (cause) => {
      const message = `cannot run ${JSON.stringify(child.spawnfile)}: ${cause.message}`;
      reject(new KvError('NOT_FOUND', message, { cause }));
    });
    child.once('close', (code, signal) => resolve(signal === null ? (code ?? 1) : signalExitStatus(signal)));
  });
}
