/**
 * Child process of reused_process.ts. Runs `kvorum` commands one after the other, so that they load the
 * program only once.
 *
 * Invariants:
 * - A command ends when the event loop is empty, that is, when a process of its own would exit.
 * - A command that leaves a descriptor open or an exit listener, or that calls `process.exit` in its action,
 *   ends this process. The next command therefore meets none of its locks or connections.
 * - Otherwise both outputs end with the task's end mark and the exit status.
 */
import type { EventEmitter } from 'node:events';
import { readdirSync } from 'node:fs';
import { addAllCommands } from '../../src/cli/full_program.ts';
import { runProgram } from '../../src/cli/program.ts';

export interface CommandTask {
  readonly args: readonly string[];
  readonly env: Readonly<Record<string, string>>;
  readonly cwd: string;
  readonly endMark: string;
}

/** Node's exit status for a top-level `await` that never settles. */
const EXIT_UNSETTLED = 13;

const { exit, stdout, stderr } = process;
const { write } = stderr;
const emitters: readonly EventEmitter[] = [process, stdout, stderr];

const openDescriptors = (): number => readdirSync('/dev/fd').length;

/** Returns a function that removes the listeners that were added since this call. */
function trackListeners(emitter: EventEmitter): () => void {
  const before = new Set(emitter.eventNames().flatMap((name) => emitter.listeners(name)));
  return () => {
    for (const name of emitter.eventNames())
      for (const listener of emitter.listeners(name))
        if (!before.has(listener)) emitter.off(name, listener as () => void);
  };
}

async function run({ args, env, cwd, endMark }: CommandTask): Promise<void> {
  for (const name of Object.keys(process.env)) delete process.env[name];
  Object.assign(process.env, env);
  process.chdir(cwd);
  process.argv = [...process.argv.slice(0, 2), ...args];
  const descriptors = openDescriptors();
  const exitListeners = process.listenerCount('exit');
  const removals = emitters.map(trackListeners);
  let parserStatus: number | undefined;
  let hasSettled = false;

  // The parser exits after help and usage errors, before anything is open. The program must not report that.
  process.exit = (status) => {
    parserStatus = Number(status ?? 0);
    stderr.write = () => true;
    throw new Error('the parser exits');
  };
  process.once('beforeExit', () => {
    if (!hasSettled) exit(EXIT_UNSETTLED);
    const status = parserStatus ?? Number(process.exitCode ?? 0);
    if (openDescriptors() > descriptors || process.listenerCount('exit') > exitListeners) exit(status);
    for (const remove of removals) remove();
    process.exitCode = undefined;
    stderr.write = write;
    for (const output of [stdout, stderr]) output.write(endMark + String(status).padStart(3));
    process.channel?.ref();
  });
  process.channel?.unref();
  await runProgram((program) => {
    addAllCommands(program);
    program.hook('preAction', () => {
      process.exit = exit;
    });
  });
  hasSettled = true;
}

process.on('message', (task: CommandTask) => void run(task));
