/**
 * Decides what a flag means when it is given more than once.
 *
 * A flag that is declared with `collect` gets all its values, and a list of names gets them joined. A flag
 * that selects data takes one value. Of any other flag the last value counts, so that a user can override an
 * alias, a unit file or an npm script.
 *
 * Invariants:
 * - Lists of servers are never joined, because they may name different clusters. A second `--endpoints` is
 *   refused, because a script that names each member by a flag would lose its failover.
 * - The warning about an overridden flag shows no value, because values may be passwords.
 */
import type { Command, Option } from 'commander';
import { note } from './terminal/output.ts';

const NAME_LISTS: readonly string[] = ['--action <names>', '--host <list>', '--json-columns <names>'];
const MEMBER_IDS = /(?<=^|,)\s*\d+(?==)/g;

/** The parser of a flag that may be repeated. */
export const collect = (value: string, earlier: readonly string[] = []): string[] => [...earlier, value];

/** An override of these would leave data behind. */
const SELECTING_FLAGS: readonly string[] = [
  '--prefix <prefix>',
  '--collection <name>',
  '--start <key>',
  '--end <key>',
  '--to <key>',
  '--state <state>',
  '--operation <name>',
  '--from <url>',
  '--redis-match <pattern>',
  '--redis-sessions [prefix]',
];

/** Returns undefined if the flag may be repeated. */
function remedyOfRefusal({ long, flags }: Option): string | undefined {
  if (long === '--endpoints') return 'separate the servers of one cluster with commas';
  return SELECTING_FLAGS.includes(flags) ? 'run the command once for each' : undefined;
}

const collects = ({ parseArg }: Option): boolean => parseArg === collect;

function isOneList(option: Option, joined: string): boolean {
  if (option.flags !== '--cluster <list>') return NAME_LISTS.includes(option.flags);
  // Parts of one list name each member once.
  const ids = (joined.match(MEMBER_IDS) ?? []).map(Number);
  return new Set(ids).size === ids.length;
}

function lastCounts(option: Option): string {
  const remedy = option.name() === 'nats' ? ': separate the servers of one cluster with commas' : '';
  return `only the last ${option.long} is used${remedy}`;
}

interface GivenFlag {
  /** The flag or its negation, whichever came last. */
  option: Option;
  readonly values: Set<string>;
  warning?: string;
}

/** Call it once `program` has all its commands. */
export function handleRepeatedFlags(program: Command): void {
  const given = new Map<string, GivenFlag>();
  const record = (command: Command, option: Option, value: string): void => {
    const name = option.attributeName();
    const flag = given.getOrInsert(name, { option, values: new Set() });
    if (flag.option !== option) flag.warning = `${option.long} overrides ${flag.option.long}`;
    else if (flag.values.add(value).size > 1) {
      const list = [...flag.values].join();
      const remedy = remedyOfRefusal(option);
      if (remedy !== undefined) {
        // The shell goes on with its next line.
        given.clear();
        command.error(`error: option '${option.flags}' takes one value: ${remedy}`);
      }
      if (isOneList(option, list))
        command.setOptionValueWithSource(name, option.parseArg?.(list, undefined) ?? list, 'cli');
      else flag.warning = lastCounts(option);
    }
    flag.option = option;
  };
  const warn = (command: Command): void => {
    // The program reads its flags before it knows the command, which may collect one of the same name.
    const collected = command.options.filter(collects).map(({ long }) => long);
    for (const { option, warning } of given.values())
      if (warning !== undefined && !collected.includes(option.long)) note(`kvorum: warning: ${warning}`);
    given.clear();
  };
  const watch = (command: Command): void => {
    for (const option of command.options.filter((one) => !collects(one)))
      command.on(`option:${option.name()}`, (value: string) => record(command, option, value));
    // The command's own hook runs last, when a line of the shell has inherited --json.
    command.hook('preAction', (_command, running) => {
      if (running === command && program.getOptionValue('json') !== true) warn(command);
    });
    command.commands.forEach(watch);
  };
  watch(program);
  // With --json, the error output of a failed command must be a single document.
  program.hook('postAction', (_program, command) => {
    if (!process.exitCode) warn(command);
  });
}
