/** Lists the running processes of a Unix machine: from /proc on Linux, and from `ps` elsewhere. */
import { execFileSync } from 'node:child_process';
import { readdirSync, readFileSync, readlinkSync } from 'node:fs';
import { basename } from 'node:path';
import { isError } from '../../foundation/errors.ts';

export interface ProcessRow {
  readonly pid: number;
  readonly parent: number;
  readonly group: number;
  /** The same for all processes where `ps` does not show sessions, as on macOS. */
  readonly session: string;
  readonly isStopped: boolean;
  /** The pid and the start time, which tell a process from a later one with the same pid. */
  readonly identity: string;
  /** Returns whether the process has inherited a mark: in `MARK_VARIABLE`, or as the file `MARK_FD`. */
  hasMark(mark: string): boolean;
}

/** Holds the marks of all enclosing `kvorum lock` commands, separated by commas. */
export const MARK_VARIABLE = 'KVORUM_LOCK_RUNS';
/** Above the descriptors that shell scripts usually choose. */
export const MARK_FD = 39;

/** Positions in /proc/PID/stat, after the program's name. */
const STAT = { state: 0, parent: 1, group: 2, session: 3, threads: 17, startTime: 19 } as const;
const PS_ROW = /^\s*(\d+)\s+(\d+)\s+(\d+)\s+(\S+)\s+([^Z\s])\S*\s+(\w+ \w+ +\d+ [\d:]+ \d+)(.*)$/gm;
const PS_ENVIRONMENT_FLAGS: Partial<Record<NodeJS.Platform, string>> = { darwin: '-E', linux: 'e' };
const PS_MAX_BYTES = 256 * 1024 * 1024;

/** Leaves out zombies, which an init process in a container may never reap. */
export const listProcesses = (): ProcessRow[] => (process.platform === 'linux' ? listByProc() : listByPs());

/** Returns undefined if the process has ended or belongs to another user. */
export function ifAccessible<T>(access: () => T): T | undefined {
  try {
    return access();
  } catch (error) {
    const code = isError(error) && 'code' in error ? String(error.code) : '';
    if (['ENOENT', 'ESRCH', 'EACCES', 'EPERM'].includes(code)) return undefined;
    throw error;
  }
}

const namesMark = (variables: readonly string[], mark: string): boolean =>
  variables.some((one) => one.startsWith(`${MARK_VARIABLE}=`) && one.includes(mark));

/** Returns no text if the file is not accessible. */
export const readProc = (path: string): string =>
  ifAccessible(() => readFileSync(`/proc/${path}`, 'latin1')) ?? '';

/** Returns the name of the program, which for a script is its interpreter, or no text if it is unknown. */
export const programOf = (pid: number): string =>
  basename(ifAccessible(() => readlinkSync(`/proc/${pid}/exe`)) ?? '');

function statOf(pid: string): string[] {
  const stat = readProc(`${pid}/stat`);
  return stat === '' ? [] : stat.slice(stat.lastIndexOf(')') + 2).split(' ');
}

function listByProc(): ProcessRow[] {
  if (readlinkSync('/proc/self') !== String(process.pid))
    throw new Error('/proc belongs to another pid namespace');
  const ownStartTime = Number(statOf('self')[STAT.startTime]);
  return readdirSync('/proc').flatMap((pid) => {
    const stat = /^\d+$/.test(pid) ? statOf(pid) : [];
    // A process also shows as a zombie when only its main thread has ended.
    if (stat.length === 0 || (stat[STAT.state] === 'Z' && Number(stat[STAT.threads]) <= 1)) return [];
    const startTime = Number(stat[STAT.startTime]);
    const hasMark = (mark: string): boolean =>
      startTime >= ownStartTime &&
      (ifAccessible(() => readlinkSync(`/proc/${pid}/fd/${MARK_FD}`))?.includes(mark) ||
        namesMark(readProc(`${pid}/environ`).split('\0'), mark));
    return {
      pid: Number(pid),
      parent: Number(stat[STAT.parent]),
      group: Number(stat[STAT.group]),
      session: stat[STAT.session] ?? '',
      isStopped: stat[STAT.state] === 'T',
      identity: `${pid} ${startTime}`,
      hasMark,
    };
  });
}

export function listByPs(): ProcessRow[] {
  const columns = ['pid=', 'ppid=', 'pgid=', 'sess=', 'state=', 'lstart=', 'command='].flatMap((column) => [
    '-o',
    column,
  ]);
  const flags = ['-A', '-ww', PS_ENVIRONMENT_FLAGS[process.platform] ?? '-e', ...columns];
  const env = { LC_ALL: 'C', TZ: 'UTC' };
  const table = execFileSync('/bin/ps', flags, { env, encoding: 'latin1', maxBuffer: PS_MAX_BYTES });
  return Array.from(
    table.matchAll(PS_ROW),
    ([, pid, parent, group, session = '', state, started, words = '']) => ({
      pid: Number(pid),
      parent: Number(parent),
      group: Number(group),
      session,
      isStopped: state === 'T',
      identity: `${pid} ${started}`,
      hasMark: (mark) => namesMark(words.split(' '), mark),
    }),
  );
}
