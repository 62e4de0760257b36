/**
 * Decides what a flag means when it is given more than once.
 *
 * Invariant: no value is dropped. A flag that is declared with `collect` gets all its values, and one whose
 * value is a comma-separated list gets them joined. Any other flag is refused unless its values are equal.
 */
import type { Command, Option } from 'commander';

/** The placeholders of comma-separated lists. */
const LIST = /<(list|names|servers)>$/;

/** The parser of a flag that may be repeated. */
export const collect = (value: string, earlier: readonly string[] = []): string[] => [...earlier, value];

const collects = ({ parseArg }: Option): boolean => parseArg === collect;

/** Call it once `program` has all its commands. */
export function checkRepeatedFlags(program: Command): void {
  let conflicts: { readonly flag: string | undefined; readonly problem: string }[] = [];
  const watch = (command: Command): void => {
    const given = new Map<string, { readonly option: Option; readonly values: Set<string> }>();
    for (const option of command.options.filter((one) => !collects(one))) {
      const name = option.attributeName();
      command.on(`option:${option.name()}`, (value: string) => {
        const first = given.get(name) ?? { option, values: new Set<string>() };
        given.set(name, first);
        const conflict = (problem: string): void => void conflicts.push({ flag: option.long, problem });
        // The values stay out of the message, because they may be passwords.
        if (first.option !== option)
          return conflict(`${first.option.long} cannot be combined with ${option.long}`);
        if (first.values.add(value).size === 1) return;
        if (!LIST.test(option.flags))
          return conflict(`${option.long} takes one value, but is given different ones`);
        const list = [...first.values].join();
        command.setOptionValueWithSource(name, option.parseArg?.(list, undefined) ?? list, 'cli');
      });
    }
    // A program may parse more than one line.
    command.hook('preAction', () => given.clear());
    command.commands.forEach(watch);
  };
  watch(program);
  // The program reads its flags before it knows the command, which may collect one of the same name.
  program.hook('preAction', (_program, command) => {
    const collected = command.options.filter(collects).map(({ long }) => long);
    const conflict = conflicts.find(({ flag }) => !collected.includes(flag));
    conflicts = [];
    if (conflict !== undefined) command.error(`error: ${conflict.problem}`);
  });
}
