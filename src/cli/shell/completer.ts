/**
 * Completes the word before the cursor: a command or an option from their definitions, or a key.
 *
 * Invariants:
 * - A completion reads a bounded number of keys in a bounded time, whatever the size of the store.
 * - What it inserts parses back to the key, and nothing that it shows has control characters.
 */
import type { CompleterResult } from 'node:readline';
import type { Command, Option } from 'commander';
import { withSignalAndTimeout } from '../../client/requests/call_options.ts';
import type { ScanOptions, Store } from '../../client/types/store_types.ts';
import { KvError } from '../../foundation/errors.ts';
import { keyAfter } from '../../foundation/record.ts';
import { shellQuote } from '../../foundation/wording/shell_quote.ts';
import { prefixEnd } from '../../kv/model/keyspace.ts';
import { firstKey } from '../keys/deleting_everything.ts';
import { displayKey } from '../terminal/output.ts';
import { splitLine } from './words.ts';

const MAX_CHOICES = 60;
const TIMEOUT_MS = 1_000;
/** What an argument or an option's value is called if it is a key. */
const KEY_NAME = /^(key|prefix)$|<(key|prefix)>/;
/** Ends the part of a key that can be typed. A character that was cut in two is decoded as U+FFFD. */
const UNTYPABLE = /[\p{Cc}\u2028-\u202e\u2066-\u2069\ufffd].*/su;

interface Matches {
  /** The sole match, or the text with which all of them begin. */
  readonly text: string;
  readonly isWhole: boolean;
  /** What to list if `text` adds nothing to the word. */
  readonly choices: readonly string[];
}

const NONE: Matches = { text: '', isWhole: false, choices: [] };

export async function complete(
  line: string,
  program: Command,
  store: () => Promise<Store>,
): Promise<CompleterResult> {
  const { words, lastWordAt } = splitLine(line);
  const word = lastWordAt === undefined ? '' : words.at(-1)!;
  const expected = expectedAfter(lastWordAt === undefined ? words : words.slice(0, -1), word, program);
  const { text, isWhole, choices } =
    expected === 'key' ? await keyMatches(word, store) : nameMatches(word, expected);
  const typed = line.slice(lastWordAt ?? line.length);
  if (isWhole) return [[`${expected === 'key' ? shellQuote(text) : text} `], typed];
  if (text.length > word.length) return [[expected === 'key' ? shellQuote(text) : text], typed];
  // readline inserts what the choices have in common beyond the second element, so that leaves it nothing.
  return [[...choices], commonStart(choices)];
}

/** Returns the names that may follow the words, or that a key does. */
function expectedAfter(words: readonly string[], word: string, program: Command): readonly string[] | 'key' {
  let command = program;
  const options = [...program.options];
  let awaitsValue: Option | undefined;
  let position = 0;
  let hasOptions = true;
  for (const one of words) {
    const subcommand = command.commands.find((sub) => [sub.name(), ...sub.aliases()].includes(one));
    if (awaitsValue !== undefined) awaitsValue = undefined;
    else if (hasOptions && one === '--') hasOptions = false;
    else if (hasOptions && one.startsWith('--'))
      awaitsValue = options.find(({ long, required }) => required && long === one);
    else if (subcommand !== undefined) {
      command = subcommand;
      options.push(...command.options);
    } else if (command !== program || !['help', program.name()].includes(one)) position++;
  }
  const keyIf = (name = ''): 'key' | undefined =>
    KEY_NAME.test(name) && !words.includes('--tuple') ? 'key' : undefined;
  if (awaitsValue !== undefined) return keyIf(awaitsValue.flags) ?? awaitsValue.argChoices ?? [];
  if (hasOptions && word.startsWith('-'))
    return ['--help', ...options.flatMap(({ long, hidden }) => (hidden ? [] : (long ?? [])))];
  const subcommands = position === 0 ? command.createHelp().visibleCommands(command) : [];
  return keyIf(command.registeredArguments[position]?.name()) ?? subcommands.map((sub) => sub.name());
}

function nameMatches(word: string, names: readonly string[]): Matches {
  const choices = [...new Set(names)].filter((name) => name.startsWith(word)).sort();
  return { text: commonStart(choices), isWhole: choices.length === 1, choices };
}

/** The first and the last match give the common start. The list skips from one `/` folder to the next. */
async function keyMatches(prefix: string, connect: () => Promise<Store>): Promise<Matches> {
  const signal = AbortSignal.timeout(TIMEOUT_MS);
  const choices: string[] = [];
  try {
    const store = await withSignalAndTimeout({ signal }, false, undefined, connect);
    const find = (from: ScanOptions) => firstKey(store, { ...from, prefix, level: 'sequential', signal });
    const [first, last] = await Promise.all([find({}), find({ reverse: true })]);
    if (first === undefined || last === undefined) return NONE;
    if (first.equals(last)) return { ...NONE, text: displayKey(first), isWhole: true };
    const text = commonStart([first.toString(), last.toString()]).toWellFormed().replace(UNTYPABLE, '');
    if (text.length > prefix.length) return { ...NONE, text };
    let key: Buffer | undefined = first;
    while (key !== undefined && choices.length < MAX_CHOICES) {
      const folder: Buffer = key.subarray(0, key.indexOf('/', Buffer.byteLength(prefix)) + 1);
      choices.push(displayKey(folder.length > 0 ? folder : key));
      key = await find({ start: folder.length > 0 ? prefixEnd(folder) : keyAfter(key) });
    }
    if (key === undefined) return { ...NONE, choices };
  } catch (error) {
    // Without the right or an answer there is nothing more to offer. The command itself will say why.
    if (!(error instanceof KvError)) throw error;
  }
  return { ...NONE, choices: choices.length === 0 ? [] : [...choices, '(and more)'] };
}

function commonStart([first = '', ...others]: readonly string[]): string {
  let length = 0;
  while (length < first.length && others.every((other) => other[length] === first[length])) length++;
  return first.slice(0, length);
}
