/** Gives every flag of every command twice. */
import { type Command, CommanderError, type Option } from 'commander';
import * as assert from 'uvu/assert';
import { addAllCommands } from '../../src/cli/full_program.ts';
import { commandPath, createProgram } from '../../src/cli/program.ts';
import { test } from '../suite.ts';

const treeOf = (command: Command): Command[] => [command, ...command.commands.flatMap(treeOf)];
const isLeaf = ({ commands }: Command): boolean => commands.length === 0;
const PROGRAM = createProgram(addAllCommands);

/** Returns the value that the command gets for `option`, or the usage error. No command runs. */
function parsed(path: string, option: Option, flags: readonly string[]): { value?: string; error?: string } {
  const program = createProgram(addAllCommands);
  const command = treeOf(program).find((one) => commandPath(one) === path)!;
  for (const one of treeOf(program)) one.exitOverride().configureOutput({ outputError() {}, writeErr() {} });
  const args = command.registeredArguments.filter(({ required }) => required).map(() => 'x');
  const mandatory = command.options.filter(({ mandatory, long }) => mandatory && long !== option.long);
  command.action(() => undefined);
  try {
    program.parse([...path.split(' '), ...args, ...mandatory.map(({ long }) => `${long}=1`), ...flags], {
      from: 'user',
    });
  } catch (error) {
    if (error instanceof CommanderError) return { error: error.message };
    throw error;
  }
  const name = option.attributeName();
  return { value: String(command.opts()[name] ?? program.opts()[name]) };
}

const FLAGS = treeOf(PROGRAM)
  .filter(isLeaf)
  .flatMap((command) => {
    const inherited = ['get', 'serve'].includes(commandPath(command)) ? PROGRAM.options : [];
    const own =
      command.parent === PROGRAM ? command.options : [...command.parent!.options, ...command.options];
    return [...own, ...inherited]
      .filter(({ long }) => long !== '--version')
      .map((option) => ({ path: commandPath(command), option, command }));
  });

test('accumulates a list, and refuses any other flag by name, when it has two values', () => {
  const lists = new Set<string>();
  for (const { path, option } of FLAGS.filter(({ option }) => option.required || option.optional)) {
    const [first, second] = option.argChoices ?? ['71', '72'];
    const { value, error } = parsed(path, option, [option.long!, first!, `${option.long}=${second}`]);
    if (error !== undefined) assert.match(error, `${option.long} takes one value`, `${path}: ${error}`);
    else {
      assert.is(value, `${first},${second}`, `${path} ${option.long}`);
      lists.add(option.flags);
    }
  }
  assert.equal([...lists].sort(), [
    '--action <names>',
    '--cluster <list>',
    '--else <operation>',
    '--endpoints <list>',
    '--head <hash:sequence>',
    '--host <list>',
    '--if <condition>',
    '--json-columns <names>',
    '--key <file>',
    '--key-column <name>',
    '--nats <servers>',
    '--redis-keyv <namespace>',
    '--then <operation>',
  ]);
});

test('accepts every flag twice when its value is the same', () => {
  for (const { path, option } of FLAGS) {
    const once = [option.long!, ...(option.required ? [option.argChoices?.[0] ?? '71'] : [])];
    const { value, error } = parsed(path, option, [...once, ...once]);
    assert.is(error, undefined, `${path} ${option.long}`);
    if (option.required && !option.description.includes('may be repeated')) assert.is(value, once[1]);
  }
});

test('refuses a flag together with its negation', () => {
  const pairs = FLAGS.flatMap(({ path, option, command }) =>
    command.options
      .filter((other) => other.negate && other !== option && other.attributeName() === option.attributeName())
      .map((other) => ({ path, option, negation: other.long! })),
  );
  assert.ok(pairs.length > 20);
  for (const { path, option, negation } of pairs) {
    const { error = '' } = parsed(path, option, [negation, option.long!, ...(option.required ? ['x'] : [])]);
    assert.match(error, `${negation} cannot be combined with ${option.long}`, path);
  }
});

test.run();
