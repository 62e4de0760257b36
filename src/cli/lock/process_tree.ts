/**
 * Starts a command, and finds the processes that descend from it.
 *
 * The command stays in this process's group. Node.js can give it a group only with a new session, which has
 * no /dev/tty, no job control, and escapes a supervisor that kills the group. So orphans are recognized by a
 * random mark that they inherit, or because they were seen while they had a parent.
 *
 * It may miss a process that loses its parent and both marks within two seconds, and cannot end work that a
 * service runs, such as a Docker container. On Windows, `taskkill /t` ends the processes at once, and misses
 * those whose parent has exited.
 *
 * Invariant: only the command and its descendants are signalled, each by its pid, and never a group.
 */
import { type ChildProcess, spawn, spawnSync } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { closeSync, openSync, unlinkSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { messageOf } from '../../foundation/errors.ts';
import { note } from '../terminal/output.ts';
import { ifAccessible, listProcesses, MARK_FD, MARK_VARIABLE, type ProcessRow } from './process_table.ts';

export interface Member extends Pick<ProcessRow, 'pid' | 'parent' | 'identity' | 'isStopped'> {
  /** Whether a signal to this process's group reaches it. */
  readonly isInGroup: boolean;
  /** Whether it has left the command's session. */
  readonly isDaemon: boolean;
}

export class ProcessTree {
  readonly child: ChildProcess;
  readonly #mark: string;
  readonly #list: () => ProcessRow[];
  #known = new Set<string>();
  #hasWarned = false;

  constructor(
    [command = '', ...args]: readonly string[],
    stdin: 'ignore' | 'inherit',
    env: NodeJS.ProcessEnv,
    list = listProcesses,
    mark: string = randomUUID(),
  ) {
    this.#mark = mark;
    this.#list = list;
    const file = openMarkFile(this.#mark);
    const more = file === undefined ? [] : [...Array<'ignore'>(MARK_FD - 3).fill('ignore'), file];
    try {
      this.child = spawn(command, args, {
        stdio: [stdin, 'inherit', 'inherit', ...more],
        env: { ...env, [MARK_VARIABLE]: [env[MARK_VARIABLE], this.#mark].filter(Boolean).join() },
      });
    } finally {
      if (file !== undefined) closeSync(file);
    }
  }

  /** The command's pid, until it has exited. */
  get root(): number | undefined {
    const { exitCode, signalCode, pid } = this.child;
    return exitCode === null && signalCode === null ? pid : undefined;
  }

  /** Returns the running processes, parents first: a shell must not live to start its next step. */
  members(): Member[] {
    const { root } = this;
    const rows = this.#rows();
    const own = rows.find(({ pid }) => pid === process.pid);
    const sessions = [own?.session, String(this.child.pid)];
    const memberOf = (row: ProcessRow): Member => ({
      ...row,
      isInGroup: row.group === own?.group,
      isDaemon: !sessions.includes(row.session),
    });
    const found = new Map<number, Member>();
    if (root !== undefined) {
      // The table may hide the command, if it runs as another user. It then counts as obeying the terminal.
      const row = rows.find(({ pid }) => pid === root);
      const state = row === undefined ? { isInGroup: true, isStopped: true } : memberOf(row);
      found.set(root, { ...state, pid: root, parent: process.pid, identity: 'command', isDaemon: false });
    }
    const children = new Map<number, Member[]>();
    for (const row of rows) {
      if (!children.has(row.parent)) children.set(row.parent, []);
      const member = memberOf(row);
      children.get(row.parent)!.push(member);
      if (row.pid !== root && (this.#known.has(row.identity) || row.hasMark(this.#mark)))
        found.set(row.pid, member);
    }
    for (const pid of found.keys()) for (const row of children.get(pid) ?? []) found.set(row.pid, row);
    const members = [...found.values()].filter(({ parent }) => !found.has(parent));
    for (const { pid } of members) members.push(...(children.get(pid) ?? []));
    if (rows.length > 0) this.#known = new Set(members.map(({ identity }) => identity));
    return members;
  }

  /** @param members Just returned by `members`, so that no pid has been reused. */
  signal(signal: NodeJS.Signals, members = this.members()): void {
    for (const { pid } of members) {
      if (process.platform === 'win32') this.#killOnWindows(pid);
      else ifAccessible(() => process.kill(pid, signal));
    }
  }

  #killOnWindows(pid: number): void {
    const taskkill = join(process.env['SystemRoot'] ?? 'C:\\Windows', 'System32', 'taskkill.exe');
    const { status } = spawnSync(taskkill, ['/pid', String(pid), '/t', '/f'], { stdio: 'ignore' });
    if (status !== 0 && this.child.kill()) this.#warn('taskkill failed');
  }

  #rows(isRetry = false): ProcessRow[] {
    if (process.platform === 'win32') return [];
    try {
      return this.#list();
    } catch (error) {
      // Ctrl-C also ends a `ps` that happens to be running.
      if (!isRetry) return this.#rows(true);
      this.#warn(messageOf(error));
      return [];
    }
  }

  #warn(problem: string): void {
    if (!this.#hasWarned) note(`kvorum: the command's subprocesses may outlive the lock: ${problem}`);
    this.#hasWarned = true;
  }
}

/** An open file marks the processes that clear their environment. Only /proc can show it. */
function openMarkFile(mark: string): number | undefined {
  if (process.platform !== 'linux') return undefined;
  const path = join(tmpdir(), `kvorum-lock-${mark}`);
  try {
    const file = openSync(path, 'wx', 0o600);
    unlinkSync(path);
    return file;
  } catch {
    // A container may have no writable directory. The variable still marks the processes.
    return undefined;
  }
}
