/** Starts participant.ts, and finds a directory's owner. */
import { readFileSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import type { OpenOptions } from '../../../src/index.ts';
import { Command } from '../../support/processes.ts';

const main = fileURLToPath(new URL('./participant.js', import.meta.url));

export async function participant(role: string, options: OpenOptions): Promise<Command> {
  const command = new Command([role, JSON.stringify(options)], { main });
  await command.line(/^open$/);
  return command;
}

/** Loads a participant that records a history in `file`. It opens the store when the result is called. */
export async function loadRecorder(options: OpenOptions, file: string): Promise<() => Promise<Command>> {
  const command = new Command(['record', JSON.stringify(options), file], { main });
  await command.line(/^loaded$/);
  return async () => {
    command.child.kill('SIGUSR2');
    await command.line(/^open$/);
    return command;
  };
}

/** Throws while the lock changes hands. */
export const ownerOf = (path: string): number => JSON.parse(readFileSync(`${path}/LOCK`, 'utf8')).pid;
