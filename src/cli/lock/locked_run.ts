/**
 * Runs the command of `kvorum lock`, and applies the rules of lock_signals.ts to its processes. Its work is
 * all of them except daemons, which have left its session.
 *
 * Invariants:
 * - If a signal cuts the command short, the run ends only when all its work has.
 * - If the lock is lost, the run ends only when its daemons have too. Nothing else ends a daemon.
 * - While the lock is held, the command itself is never killed: it may handle a signal as it likes.
 */
import type { ChildProcess } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { setTimeout as delay } from 'node:timers/promises';
import type { Lock } from '../../client/types/lease_types.ts';
import { KvError } from '../../foundation/errors.ts';
import { leaseText } from '../../wire/commands/lease_codec.ts';
import { isInScript } from '../terminal/input.ts';
import { displayKey, EXIT_FAILED, note } from '../terminal/output.ts';
import { signalExitStatus } from '../terminal/signals.ts';
import { GroupWitness } from './group_witness.ts';
import { ignoring, mayHandle } from './ignored_signals.ts';
import { dieAtExit, type LockSignals, ruleOf } from './lock_signals.ts';
import { listProcesses } from './process_table.ts';
import { type Member, ProcessTree } from './process_tree.ts';

/** Grace period between SIGTERM and SIGKILL. */
const KILL_GRACE_MS = 10_000;
/** How long subprocesses may handle SIGINT before they get SIGTERM, and how long they may take to stop. */
const HANDLER_GRACE_MS = 2_000;
/** How often the processes are listed while the command runs, and while they are ending. */
const TRACK_MS = 2_000;
const POLL_MS = 50;

/**
 * Runs a command while holding the lock, and sets the exit status.
 * @throws KvError if the lock is lost or the command cannot start.
 */
export async function runWithLock(
  lock: Lock,
  command: readonly string[],
  signals: LockSignals,
): Promise<void> {
  const mark = randomUUID();
  const witness = new GroupWitness(mark);
  let work: Work | undefined;
  try {
    await witness.sync(undefined);
    if (signals.interrupted.aborted) return;
    lock.signal.throwIfAborted();
    const env = {
      ...process.env,
      KVORUM_LOCK_KEY: displayKey(lock.key),
      KVORUM_LOCK_FENCE: String(lock.fence),
      KVORUM_LOCK_LEASE: leaseText(lock.lease),
    };
    // Listen before the command starts, or an early Ctrl-Z would stop only this process.
    signals.forwardTo((signal) => work?.forward(signal));
    const stdin = isInScript() ? 'ignore' : 'inherit';
    const tree = new ProcessTree(ignoring(signals.ignored, command), stdin, env, listProcesses, mark);
    work = new Work(tree, lock, signals, witness);
    const exited = waitForExit(tree.child);
    await Promise.race([exited, new Promise((resolve) => lock.signal.addEventListener('abort', resolve))]);
    await work.finish();
    lock.signal.throwIfAborted();
    process.exitCode = await exited;
    if (work.fatalSignal !== undefined) dieAtExit(work.fatalSignal);
  } finally {
    work?.close();
    witness.close();
    signals.forwardTo(undefined);
  }
}

/** Decides which of the command's processes get which signal. */
class Work {
  readonly #tree: ProcessTree;
  readonly #lock: Lock;
  readonly #signals: LockSignals;
  readonly #witness: GroupWitness;
  readonly #tracker: NodeJS.Timeout;
  /** The signals that this process has got, except those that its caller ignores. */
  readonly #received = new Set<NodeJS.Signals>();
  /** Those that have had SIGTERM. Many programs skip their cleanup at a second one. */
  readonly #terminated = new Set<string>();
  /** Keeps the signals in their order. */
  #forwarding: Promise<void>;
  #isSuspending = false;
  #isFinishing = false;
  /** For an exit that cannot wait, as after a crash or a broken output pipe. */
  readonly #onExit = (): void => {
    process.exitCode ||= EXIT_FAILED;
    this.#tree.signal('SIGKILL');
  };

  constructor(tree: ProcessTree, lock: Lock, signals: LockSignals, witness: GroupWitness) {
    this.#tree = tree;
    this.#lock = lock;
    this.#signals = signals;
    this.#witness = witness;
    this.#tracker = setInterval(() => tree.members(), TRACK_MS);
    // A signal to the group may have come before the command was in it.
    this.#forwarding = witness.sync(tree.root).then(() => witness.forgetReports());
    process.on('exit', this.#onExit);
  }

  /** The signal that this process has got and that has ended the command. */
  get fatalSignal(): NodeJS.Signals | undefined {
    const { signalCode, exitCode } = this.#tree.child;
    const status = signalCode === null ? exitCode : signalExitStatus(signalCode);
    return [...this.#received].find((signal) => signalExitStatus(signal) === status);
  }

  forward(signal: NodeJS.Signals): void {
    const { root } = this.#tree;
    const isIgnored = this.#signals.ignored.includes(signal);
    const isWanted = !isIgnored || (root !== undefined && mayHandle(root, signal));
    if (!isIgnored && ruleOf(signal).means !== 'suspend') this.#received.add(signal);
    this.#forwarding = this.#forwarding.then(async () => {
      await this.#witness.sync(this.#tree.root);
      // Without a witness, only Ctrl-C is known to reach the whole group.
      const isToGroup = this.#witness.isRunning
        ? this.#witness.takeReport(signal)
        : signal === 'SIGINT' && process.stdin.isTTY === true;
      if (isWanted) this.#deliver(signal, isToGroup);
    });
  }

  /** Call it when the command has exited or the lock is lost. Resolves when nothing runs that must end. */
  async finish(): Promise<void> {
    this.#isFinishing = true;
    this.#signals.listenForSuspension(false);
    if (!this.#isLost) {
      // A signal to the group may end the command before this process sees it.
      await this.#witness.sync(undefined);
      await this.#forwarding;
    }
    const isCutShort =
      this.#tree.child.signalCode !== null ||
      this.fatalSignal !== undefined ||
      [...this.#received].some((signal) => ruleOf(signal).means === 'end');
    if (this.#received.has('SIGINT') || this.#tree.child.signalCode === 'SIGINT')
      for await (const _ of this.#survivors(HANDLER_GRACE_MS)) if (this.#isLost) break;
    if (isCutShort || this.#isLost) await this.#terminate();
  }

  close(): void {
    clearInterval(this.#tracker);
    process.off('exit', this.#onExit);
  }

  get #isLost(): boolean {
    return this.#lock.signal.aborted;
  }

  #members(): Member[] {
    const members = this.#tree.members();
    return this.#isLost ? members : members.filter(({ isDaemon }) => !isDaemon);
  }

  #deliver(signal: NodeJS.Signals, isToGroup: boolean): void {
    const { means, reaches } = ruleOf(signal);
    const reached = this.#members().filter(({ pid }) => reaches === 'work' || pid === this.#tree.root);
    if (signal === 'SIGTERM') for (const { identity } of reached) this.#terminated.add(identity);
    this.#tree.signal(signal, isToGroup ? reached.filter(({ isInGroup }) => !isInGroup) : reached);
    if (means === 'suspend' && !this.#isSuspending) void this.#suspend(signal);
  }

  /** Stops this process if the work stops. Otherwise it must go on renewing the lease. */
  async #suspend(signal: NodeJS.Signals): Promise<void> {
    this.#isSuspending = true;
    for await (const members of this.#survivors(HANDLER_GRACE_MS)) {
      if (this.#isFinishing) break;
      if (!members.some(({ isStopped }) => isStopped)) continue;
      // The command may still be restoring the terminal in its handler.
      await delay(POLL_MS);
      if (this.#isFinishing || !this.#members().some(({ isStopped }) => isStopped)) break;
      this.#tree.signal('SIGSTOP');
      this.#signals.suspend(signal);
      if (!this.#isLost) this.#tree.signal('SIGCONT');
      break;
    }
    this.#isSuspending = false;
  }

  /** Resolves when no process is left. */
  async #terminate(): Promise<void> {
    const isNew = ({ identity }: Member): boolean => !this.#terminated.has(identity);
    if (this.#isLost || this.#terminated.size === 0) this.#sendTerm(this.#members());
    // Print the note after sending SIGTERM, because a write to a paused terminal blocks.
    if (this.#isLost) note('kvorum: lock lost, terminating the command');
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

  #sendTerm(members: Member[]): void {
    for (const { identity } of members) this.#terminated.add(identity);
    this.#tree.signal('SIGTERM', members);
    // A stopped process handles the signal only when it continues.
    const stopped = members.filter(({ isStopped }) => isStopped);
    if (process.platform !== 'win32') this.#tree.signal('SIGCONT', stopped);
  }

  /** Yields the running processes repeatedly, until there are none or the time has passed. */
  async *#survivors(limitMs: number): AsyncGenerator<Member[]> {
    for (const endMs = performance.now() + limitMs; performance.now() < endMs; await delay(POLL_MS)) {
      let members = this.#members();
      // One listing misses a process that forks and exits while it is read.
      if (members.length === 0) members = this.#members();
      if (members.length === 0) return;
      yield members;
    }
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
