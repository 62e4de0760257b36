/**
 * Finds the signals that the caller of `kvorum lock` ignores, and starts the command with them ignored.
 *
 * A process inherits ignored signals, which is how nohup works. Node.js resets them before any JavaScript
 * runs, and again in every child. So they are inferred from the parent and from the traces of nohup.
 *
 * Nothing is inferred for `kvorum lock ... &` in a script, or for a nohup that `exec`, dash or a program
 * starts without a terminal. There, use `kvorum lock NAME -- nohup COMMAND`.
 *
 * Invariant: a doubtful signal counts as not ignored, because a script cannot trap one that it starts with
 * ignored.
 */
import { accessSync, constants as files } from 'node:fs';
import { constants } from 'node:os';
import { delimiter, join } from 'node:path';
import { programOf, readProc } from './process_table.ts';

type Signal = NodeJS.Signals;

const SHELL = /^((a|ba|da|k|mk|z)?sh|busybox)$/;
const NOHUP = /(^|\/)nohup$/;
const SHELL_NAME = /^[A-Za-z_]\w*$/;
const ACCESS_MODE = 3;
/** Shells ignore SIGQUIT, and at a prompt SIGTERM, for themselves only. That is never so for these. */
const PASSED_ON_BY_SHELLS: readonly Signal[] = ['SIGINT', 'SIGUSR1', 'SIGUSR2', 'SIGALRM'];

/** Returns undefined where /proc does not show the process. */
function hasInMask(pid: number, mask: 'SigIgn' | 'SigCgt', signal: Signal): boolean | undefined {
  const bits = new RegExp(`^${mask}:\\s*(\\w+)`, 'm').exec(readProc(`${pid}/status`))?.[1];
  return bits === undefined
    ? undefined
    : ((BigInt(`0x${bits}`) >> BigInt(constants.signals[signal] - 1)) & 1n) === 1n;
}

export const mayHandle = (pid: number, signal: Signal): boolean => hasInMask(pid, 'SigCgt', signal) ?? true;

export function ignoredByCaller(): Signal[] {
  if (process.platform === 'win32') return [];
  const { ppid } = process;
  const parentIgnores = (signal: Signal): boolean => hasInMask(ppid, 'SigIgn', signal) === true;
  const isShell = SHELL.test(programOf(ppid));
  // Other parents ignore SIGINT and SIGQUIT only while they wait, as `system` does.
  const ignored = isShell ? PASSED_ON_BY_SHELLS.filter(parentIgnores) : [];
  if (ignored.includes('SIGINT') && parentIgnores('SIGQUIT')) ignored.push('SIGQUIT');
  if (parentIgnores('SIGHUP') || isStartedByNohup()) ignored.push('SIGHUP');
  return ignored;
}

/**
 * Most shells put the program that they start into `_`, and GNU nohup replaces a terminal on standard input
 * by a write-only file. A trace that the parent has too is only inherited.
 */
function isStartedByNohup(): boolean {
  const { pid, ppid, env } = process;
  const hasWriteOnlyInput = (one: number): boolean => {
    const flags = /^flags:\s*(\d+)/m.exec(readProc(`${one}/fdinfo/0`))?.[1] ?? '0';
    return (Number.parseInt(flags, 8) & ACCESS_MODE) === files.O_WRONLY;
  };
  if (hasWriteOnlyInput(pid) && !hasWriteOnlyInput(ppid)) return true;
  return NOHUP.test(env['_'] ?? '') && !readProc(`${ppid}/environ`).split('\0').includes(`_=${env['_']}`);
}

/** Returns a command line that runs `command` in the same process, with the signals ignored. */
export function ignoring(signals: readonly Signal[], command: readonly string[]): readonly string[] {
  // A command that cannot start is left as it is, so that it fails with the usual error.
  if (signals.length === 0 || ![command[0]!, '/bin/sh'].every(isRunnable)) return command;
  const numbers = signals.map((signal) => constants.signals[signal]).join(' ');
  // Some shells drop the variables whose names they cannot use, such as the functions that bash exports.
  const variables = Object.entries(process.env).filter(([name]) => !SHELL_NAME.test(name));
  const canRestore = variables.length > 0 && !command[0]!.includes('=') && isRunnable('env');
  const restore = canRestore ? ['env', ...variables.map((pair) => pair.join('='))] : [];
  return ['/bin/sh', '-c', `trap '' ${numbers}; exec "$@"`, 'sh', ...restore, ...command];
}

function isRunnable(program: string): boolean {
  const folders = (process.env['PATH'] ?? '/usr/bin:/bin').split(delimiter);
  return (program.includes('/') ? [program] : folders.map((folder) => join(folder, program))).some((path) => {
    try {
      accessSync(path, files.X_OK);
      return true;
    } catch {
      // It is missing or not executable here.
      return false;
    }
  });
}
