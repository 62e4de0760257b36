/** Flags shared by all read commands: the consistency level, and the revision or time to read at. */
import type { Command } from 'commander';
import type { ReadCallOptions, Store } from '../../client/types/store_types.ts';
import { KvError } from '../../foundation/errors.ts';
import { parseReadTimeMs } from '../../wire/read_time.ts';
import { type GlobalOptions, positiveInteger, withStore } from '../endpoints.ts';
import { storeClockOffsetMs } from '../store_time.ts';

export interface ReadFlags {
  level?: string;
  revision?: string;
  atTime?: string;
}

const LEVELS = ['linearizable', 'sequential', 'eventual'] as const;

export function withReadFlags(command: Command): Command {
  return command
    .option('--level <level>', LEVELS.join(', '), 'linearizable')
    .option('--revision <n>', 'read the store as of a past revision')
    .option(
      '--at-time <time>',
      'read the store as of a time: milliseconds, or a date with its time zone, such as 2026-05-01T12:00Z',
    );
}

/** Like `withStore`, but first rejects `--at-time` if this machine and the store disagree on the time. */
export async function withStoreToRead(
  globals: GlobalOptions,
  flags: ReadFlags,
  use: (store: Store) => Promise<void>,
): Promise<void> {
  if (readOptions(flags).atTimeMs !== undefined) await storeClockOffsetMs(globals, '--at-time');
  return withStore(globals, use);
}

/** @throws KvError INVALID_ARGUMENT */
export function readOptions(flags: ReadFlags): ReadCallOptions {
  const level = LEVELS.find((name) => name === flags.level);
  if (level === undefined) {
    throw new KvError(
      'INVALID_ARGUMENT',
      `--level is ${JSON.stringify(flags.level)}, allowed: ${LEVELS.join(', ')}`,
    );
  }
  const revision = flags.revision === undefined ? undefined : positiveInteger('--revision', flags.revision);
  const atTimeMs = flags.atTime === undefined ? undefined : parseTimeMs(flags.atTime);
  return { level, revision, atTimeMs };
}

/**
 * Parses Unix milliseconds or a date and time with its zone.
 * @throws KvError INVALID_ARGUMENT
 */
function parseTimeMs(text: string): number {
  const timeMs = parseReadTimeMs(text);
  if (Number.isSafeInteger(timeMs) && timeMs >= 0) return timeMs;
  throw new KvError(
    'INVALID_ARGUMENT',
    `--at-time is ${JSON.stringify(text)}, allowed: milliseconds since 1970, or a date with its time zone, such as 2026-05-01T12:00Z`,
  );
}
