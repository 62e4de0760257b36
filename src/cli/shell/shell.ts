/**
 * `kvorum shell`: runs lines as commands of the command line, on one connection.
 *
 * Invariants:
 * - Each line is parsed by a new program, and leaves no option, exit status or signal listener behind.
 * - A command that listens for a signal handles it as it does outside. Any other is interrupted by Ctrl-C.
 * - At a prompt Ctrl-C leaves the shell running. It ends a script, as do SIGTERM and SIGHUP.
 */
import { type Command, CommanderError } from 'commander';
import { KvError } from '../../foundation/errors.ts';
import { type GlobalOptions, holdConnection, withStore } from '../endpoints.ts';
import { type AddCommands, commandPath, createProgram, SERVICE_COMMANDS } from '../program.ts';
import { canPrompt } from '../terminal/input.ts';
import { EXIT_ABSENT, EXIT_FAILED, fail, note, setRunningCommand } from '../terminal/output.ts';
import { shell } from '../terminal/shell_line.ts';
import {
  exitCleanlyAfterHangup,
  onSignals,
  SIGNALS,
  signalExitStatus,
  type TerminationSignal,
} from '../terminal/signals.ts';
import { complete } from './completer.ts';
import { HistoryFile } from './history.ts';
import { DISCARDED, type LineSource, scriptLines, TerminalLines } from './line_sources.ts';
import { splitLine } from './words.ts';

/** These own their process until it ends. */
const OUTSIDE_COMMANDS: readonly string[] = [...SERVICE_COMMANDS, 'shell'];
/** Bounds what a forgotten quote can swallow. */
const MAX_LINES_PER_COMMAND = 1_000;
const INTERRUPTED = signalExitStatus('SIGINT');

export async function runShell(options: GlobalOptions, addCommands: AddCommands): Promise<void> {
  const release = await holdConnection(options);
  try {
    process.exitCode = await new Shell(options, addCommands).run();
  } finally {
    // A pipe that is still open would keep the process alive after `exit`.
    process.stdin.destroy();
    await release();
  }
}

class Shell {
  readonly #options: GlobalOptions;
  readonly #addCommands: AddCommands;
  readonly #history = canPrompt() ? new HistoryFile() : undefined;
  readonly #terminal: TerminalLines | undefined;
  readonly #lines: LineSource;
  #lineNumber = 0;
  #hasEnded = false;
  #signal: TerminationSignal | undefined;

  constructor(options: GlobalOptions, addCommands: AddCommands) {
    this.#options = options;
    this.#addCommands = addCommands;
    const completer = (line: string) =>
      complete(line, this.#program(), () => withStore(options, async (store) => store));
    this.#terminal = this.#history && new TerminalLines(this.#history.load(), completer);
    this.#lines = this.#terminal ?? scriptLines(process.stdin);
  }

  /** Returns the exit status: for a script, its first failure's. An error outranks an absent key. */
  async run(): Promise<number> {
    exitCleanlyAfterHangup();
    const removeListeners = onSignals((signal) => this.#onSignal(signal));
    // A closed pipe ends the process, and with it the rest of the script.
    process.stdout.prependListener('error', () => {
      note(`kvorum: the output failed, so no line after ${this.#lineNumber} is run`);
      process.exitCode = EXIT_FAILED;
    });
    if (this.#terminal) note('Type help for the commands, Tab to complete, and exit or Ctrl-D to leave.');
    let result = 0;
    while (!this.#hasEnded && this.#signal === undefined) {
      const lineNumber = this.#lineNumber + 1;
      const status = await this.#runLine(await this.#read());
      if (status === 0 || this.#terminal) continue;
      if (status !== EXIT_ABSENT && !this.#options.json) note(`kvorum: line ${lineNumber} failed`);
      if (result === 0 || result === EXIT_ABSENT) result = status;
    }
    removeListeners();
    return this.#signal === undefined ? result : signalExitStatus(this.#signal);
  }

  /** Reads a command, over several lines while a quote is open. @throws KvError INVALID_ARGUMENT */
  async #read(): Promise<string> {
    const lines: string[] = [];
    while (lines.length < MAX_LINES_PER_COMMAND) {
      const line = await this.#lines.read(lines.length === 0 ? 'kvorum> ' : '> ');
      if (line === DISCARDED) return '';
      if (line === undefined) {
        this.#hasEnded = true;
        return lines.join('\n');
      }
      this.#lineNumber++;
      lines.push(line);
      const text = lines.join('\n');
      if (!splitLine(text).isOpen) return text;
    }
    throw new KvError(
      'INVALID_ARGUMENT',
      `the command in line ${this.#lineNumber - lines.length + 1} goes on for over ${MAX_LINES_PER_COMMAND} lines: close its quote`,
    );
  }

  /** Reports a line's error and returns its exit status. */
  async #runLine(text: string): Promise<number> {
    const line = new AbortController();
    const listeners = SIGNALS.flatMap((signal) => process.listeners(signal));
    let program: Command | undefined;
    shell.line = line;
    try {
      const words = wordsOf(text);
      if (words.length === 0) return 0;
      // Only what parses is saved: a password typed at the wrong prompt does not.
      program = this.#program().hook('preAction', () => this.#history?.add(text));
      refuseOtherShells(words[0]!, program);
      await program.parseAsync(words, { from: 'user' });
    } catch (error) {
      if (error instanceof CommanderError) return error.exitCode;
      if (line.signal.aborted && error instanceof KvError && ['CLOSED', 'CANCELLED'].includes(error.code))
        note(error.maybeApplied ? 'interrupted; the change may still have taken effect' : 'interrupted');
      else fail(error, (program?.opts<GlobalOptions>().json ?? this.#options.json) === true);
    } finally {
      shell.line = undefined;
      for (const signal of SIGNALS)
        for (const one of process.listeners(signal)) if (!listeners.includes(one)) process.off(signal, one);
    }
    const status = line.signal.aborted ? INTERRUPTED : Number(process.exitCode ?? 0);
    if (line.signal.aborted) this.#terminal?.discardPasted();
    process.exitCode = 0;
    return status;
  }

  #program(): Command {
    const program = createProgram(this.#addCommands);
    program
      .command('exit')
      .alias('quit')
      .description('leave the shell')
      .action(() => {
        this.#hasEnded = true;
      });
    keepInside(program);
    return program.hook('preAction', (_program, command) => {
      setRunningCommand(commandPath(command));
      const own = program.opts<GlobalOptions>();
      const { data: _data, endpoints: _endpoints, ...withoutPlace } = this.#options;
      const inherited = (own.data ?? own.endpoints) === undefined ? this.#options : withoutPlace;
      for (const [name, value] of Object.entries(inherited))
        program.setOptionValue(name, program.getOptionValue(name) ?? value);
    });
  }

  #onSignal(signal: TerminationSignal): void {
    const isHandledByCommand = process.listenerCount(signal) > 1;
    if (signal !== 'SIGINT' || this.#terminal === undefined) {
      this.#signal = signal;
      if (!isHandledByCommand) process.exit(signalExitStatus(signal));
      return;
    }
    this.#terminal.discardPasted();
    // The terminal has echoed ^C.
    process.stderr.write('\n');
    const { line } = shell;
    if (isHandledByCommand || line === undefined) return;
    if (line.signal.aborted) note('this command cannot be interrupted: wait, or end the shell with Ctrl-\\');
    line.abort();
  }
}

/** @throws KvError INVALID_ARGUMENT */
function wordsOf(text: string): readonly string[] {
  const { words, isOpen, operator, hasBareJson } = splitLine(text);
  const refuse = (message: string): never => {
    throw new KvError('INVALID_ARGUMENT', message);
  };
  if (isOpen) refuse('the input ends within quotes, or after a backslash');
  if (operator !== undefined)
    refuse(`the shell has no pipes, redirections or lists of commands: quote ${operator} to use it as text`);
  if (hasBareJson) refuse(`JSON would lose its double quotes: put it in single quotes, as in '{"a":1}'`);
  if (words.some((word) => word.includes('\ufffd'))) refuse('the line is not valid UTF-8: save it as UTF-8');
  // Examples can be pasted as they are.
  return words[0] === 'kvorum' ? words.slice(1) : words;
}

/** Commands of redis-cli and of other shells, with what does their job here. */
const MEANT: ReadonlyMap<string, string> = new Map([
  ['keys', 'ls PREFIX lists keys'],
  ['ttl', 'get KEY --json shows when a key expires, and lease ttl ID when a lease does'],
  ['expire', "txn --then 'touch KEY 30s' sets a key's time to live"],
  ['exists', 'get KEY has the status 2 if there is none'],
  ['setex', 'put KEY VALUE --ttl 30s writes a key that expires'],
  ['dbsize', 'count prints the number of keys'],
  ['info', 'status shows the cluster'],
  ['clear', 'Ctrl-L clears the screen, and del --all deletes every key'],
  ['flushall', 'del --all deletes every key'],
]);

/** @throws KvError INVALID_ARGUMENT, with the command that is meant */
function refuseOtherShells(word: string, program: Command): void {
  const named = (name: string): Command | undefined =>
    program.commands.find((command) => [command.name(), ...command.aliases()].includes(name));
  if (named(word) !== undefined) return;
  const lower = word.toLowerCase();
  const command = named(lower)?.name() ?? (lower === 'help' && word !== lower ? lower : undefined);
  const meant = command === undefined ? MEANT.get(lower) : `write ${command}, in lower case`;
  if (meant !== undefined) throw new KvError('INVALID_ARGUMENT', `there is no command ${word}: ${meant}`);
}

/** Makes help and usage errors throw instead of exiting, and refuses the commands that need a process. */
function keepInside(command: Command): void {
  command.exitOverride().hook('preSubcommand', (_command, subcommand) => {
    if (!OUTSIDE_COMMANDS.includes(subcommand.name())) return;
    const name = commandPath(subcommand);
    throw new KvError('INVALID_ARGUMENT', `${name} cannot run inside the shell: run kvorum ${name} outside`);
  });
  command.commands.forEach(keepInside);
}
