/**
 * Where the shell's lines come from: a terminal or a script.
 *
 * Invariant: between two prompts the terminal is in its normal mode and unread, so that a command can ask
 * questions, and Ctrl-C is a signal.
 */
import { type CompleterResult, createInterface } from 'node:readline';
import { getBOMEncoding } from '@exodus/bytes/encoding-lite.js';
import { KvError } from '../../foundation/errors.ts';
import { isRecallable, MAX_HISTORY_LINES } from './history.ts';

/** Stands for a line that the user gave up with Ctrl-C. */
export const DISCARDED = Symbol('discarded');

export interface LineSource {
  /** Returns undefined at the end of the input. */
  read(prompt: string): Promise<string | typeof DISCARDED | undefined>;
}

export class TerminalLines implements LineSource {
  readonly #history: string[];
  readonly #complete: (line: string) => Promise<CompleterResult>;
  /** What arrived together with the last line, as in a paste: whole lines, and the start of another. */
  #ahead: (string | typeof DISCARDED | undefined)[] = [];
  #unfinished = '';

  /** @param history Newest first. */
  constructor(history: string[], complete: (line: string) => Promise<CompleterResult>) {
    this.#history = history;
    this.#complete = complete;
  }

  async read(prompt: string): Promise<string | typeof DISCARDED | undefined> {
    if (this.#ahead.length === 0) await this.#prompt(prompt);
    const line = this.#ahead.shift();
    if (typeof line === 'string' && line !== this.#history[0] && isRecallable(line)) {
      this.#history.unshift(line);
      this.#history.splice(MAX_HISTORY_LINES);
    }
    return line;
  }

  discardPasted(): void {
    this.#ahead = [];
    this.#unfinished = '';
  }

  async #prompt(prompt: string): Promise<void> {
    let isOpen = true;
    const editor = createInterface({
      input: process.stdin,
      output: process.stderr,
      prompt,
      history: [...this.#history],
      historySize: MAX_HISTORY_LINES,
      // A late answer would resume the input under the next command.
      completer: (line: string, done: (error: Error | null, result?: CompleterResult) => void) =>
        void this.#complete(line).then(
          (result) => isOpen && done(null, result),
          (error: Error) => isOpen && done(error),
        ),
    });
    // Node.js tells pasted tabs from typed ones only for the first interface on a stream.
    let pastedTabs = 0;
    const countTabs = (chunk: Buffer | string): void => {
      pastedTabs = String(chunk).slice(0, -1).split('\t').length - 1;
    };
    const classifyTab = (text: string | undefined): void => {
      if (text === '\t') Reflect.set(editor, 'isCompletionEnabled', pastedTabs-- <= 0);
    };
    process.stdin.prependListener('data', countTabs).prependListener('keypress', classifyTab);
    await new Promise<void>((resolve) => {
      const receive = (line?: string | typeof DISCARDED): void => {
        if (!isOpen) return;
        if (typeof line !== 'string') process.stderr.write(line === DISCARDED ? '^C\n' : '\n');
        this.#ahead.push(line);
        resolve();
      };
      editor.on('line', receive).on('close', receive);
      // A terminal that was closed fails every call.
      editor.on('error', () => receive());
      editor.on('SIGINT', () => {
        editor.write(null, { ctrl: true, name: 'e' });
        receive(DISCARDED);
      });
      editor.on('SIGCONT', () => editor.prompt(true));
      editor.prompt();
      editor.write(this.#unfinished);
    });
    isOpen = false;
    process.stdin.off('data', countTabs).off('keypress', classifyTab);
    this.#unfinished = this.#ahead.includes(DISCARDED) ? '' : editor.line;
    if (this.#unfinished !== '') process.stderr.write('\n');
    editor.close();
  }
}

/** Far above the largest value that a store accepts. */
const MAX_LINE_LENGTH = 32 * 1024 * 1024;

/** Reads UTF-8, or UTF-16 with a byte order mark. Each line is available as soon as it has arrived. */
export function scriptLines(input: AsyncIterable<Buffer>): LineSource {
  async function* linesOf(): AsyncGenerator<string, undefined> {
    let decoder: InstanceType<typeof TextDecoder> | undefined;
    let rest = '';
    for await (const chunk of input) {
      decoder ??= new TextDecoder(getBOMEncoding(chunk) ?? 'utf-8');
      const lines = decoder.decode(chunk, { stream: true }).split('\n');
      lines[0] = rest + lines[0];
      rest = lines.pop()!;
      yield* lines;
      if (rest.length > MAX_LINE_LENGTH)
        throw new KvError('INVALID_ARGUMENT', `a line is longer than ${MAX_LINE_LENGTH} characters`);
    }
    rest += decoder?.decode() ?? '';
    if (rest !== '') yield rest;
  }
  const lines = linesOf();
  return { read: async () => (await lines.next()).value?.replace(/\r$/, '') };
}
