/**
 * Refuses a command line in which a key, a value or a word of a locked command may be taken for an option.
 * Commander consumes an option wherever it stands, and exits with 0 at `--help` and `--version`.
 *
 * Invariant: no error shows a word that may be a value, because values may be secrets.
 */
import type { Command, Option } from 'commander';

/** As in Commander, `-` and negative numbers are arguments. */
const OPTION = /^-(?!$|\d*\.?\d+(e[+-]?\d+)?$)/;
const OPTION_NAME = /^(--[a-z][a-z-]*(=|$)|-[a-zA-Z]$)/;
const REMEDY = 'put -- before arguments that begin with a dash';

/** Returns the option that `word` sets. That of an outer command wins, because it is parsed first. */
function optionOf(command: Command | null, word: string): Option | undefined {
  if (command === null) return undefined;
  const isSet = ({ long, short, required, optional }: Option): boolean =>
    word === long ||
    (short !== undefined && word.startsWith(short)) ||
    ((required || optional) && word.startsWith(`${long}=`));
  return optionOf(command.parent, word) ?? command.options.find(isSet);
}

export function checkUserWords(program: Command, words: readonly string[]): void {
  let command = program;
  let argumentCount = 0;
  let asksForHelp = false;
  let unknownAt: number | undefined;
  const refuse = (problem: string): never => command.error(`error: ${problem}`);
  const mayMeanMore = (at: number): boolean =>
    command.registeredArguments.length > 0 || at + 1 < words.length;
  for (let at = 0; at < words.length; at++) {
    const [word = '', next = ''] = words.slice(at, at + 2);
    if (!OPTION.test(word)) {
      const inner = command.commands.find((one) => [one.name(), ...one.aliases()].includes(word));
      if (inner !== undefined && argumentCount === 0) command = inner;
      else argumentCount++;
      continue;
    }
    if (command.registeredArguments.slice(0, argumentCount).some((one) => one.name() === 'command'))
      refuse(`word ${at + 1} may be an option of kvorum or of the command: put -- before the command`);
    if (word === '--') {
      argumentCount += words.length - at - 1;
      break;
    }
    const option = optionOf(command, word);
    if (word === '-h' || word === '--help') asksForHelp = true;
    else if (option === undefined) unknownAt ??= at;
    else if (option.long === '--version' && command !== program && mayMeanMore(at))
      refuse(`word ${at + 1} is no option of ${command.name()}: ${REMEDY}, or run kvorum --version`);
    else if (word === option.long && (option.required || (option.optional && !OPTION.test(next)))) {
      if (optionOf(command.parent, word) === undefined && optionOf(command.parent, next) !== undefined)
        refuse(`${word} is followed by an option: if that is its value, write ${word}=VALUE`);
      at++;
    }
  }
  const expected = command.registeredArguments;
  if (asksForHelp && argumentCount > 0 && expected.length > 0)
    refuse(`-h and --help take no arguments: omit those for help, or ${REMEDY}`);
  if (unknownAt === undefined || asksForHelp) return;
  const lacksValue = argumentCount > 0 && expected[argumentCount]?.required === true;
  if (lacksValue || !OPTION_NAME.test(words[unknownAt]!))
    refuse(`word ${unknownAt + 1} is an unknown option: ${REMEDY}`);
}
