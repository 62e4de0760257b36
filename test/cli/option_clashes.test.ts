/** Tests that no option of the command line takes the value of another one. */
import type { Command, Option } from 'commander';
import * as assert from 'uvu/assert';
import { addAllCommands } from '../../src/cli/full_program.ts';
import { createProgram } from '../../src/cli/program.ts';
import { test } from '../support/suite.ts';

/** Commands that never connect may reuse the name of a connection option, if the value reaches them. */
const SHARED = [
  'serve --data',
  'local --data',
  'snapshot restore --data',
  'restore --data',
  'audit verify --key',
  'audit show --user',
];

const treeOf = (command: Command): Command[] => [command, ...command.commands.flatMap(treeOf)];
const lineOf = (command: Command): Command[] =>
  command.parent ? [...lineOf(command.parent), command] : [command];
const pathOf = (command: Command): string[] =>
  lineOf(command)
    .slice(1)
    .map((one) => one.name());
const flagsOf = ({ long, short }: Option): string[] => [long ?? [], short ?? []].flat();

/** Returns each flag that a command shares with itself, a command above it, or the help. */
function clashesIn(program: Command): string[] {
  return treeOf(program).flatMap((command) => {
    const above = lineOf(command).slice(0, -1);
    const taken = ['-h', '--help', ...above.flatMap(({ options }) => options.flatMap(flagsOf))];
    return command.options
      .flatMap(flagsOf)
      .filter((flag, at, own) => taken.includes(flag) || own.indexOf(flag) < at)
      .map((flag) => [...pathOf(command), flag].join(' '));
  });
}

test('defines no long or short CLI flag twice across nested commands', () => {
  assert.equal(clashesIn(createProgram(addAllCommands)), SHARED);
});

test('detects a deliberately duplicated CLI flag', () => {
  const program = createProgram((root) => {
    root.command('a').option('-x, --one').command('b').option('-x, --json').option('-V');
  });
  assert.equal(clashesIn(program), ['a b --json', 'a b -x', 'a b -V']);
});

test('passes each CLI option value to the command that defines it', () => {
  const program = createProgram(addAllCommands);
  const lost: string[] = [];
  for (const command of treeOf(program).slice(1)) {
    const options = command.options.filter(({ required }) => required);
    if (options.length === 0) continue;
    const args = command.registeredArguments.filter(({ required }) => required).map(() => 'x');
    const flags = options.flatMap((option) => [option.long!, option.argChoices?.[0] ?? '77']);
    command.action(() => undefined).exitOverride();
    program.parse([...pathOf(command), ...args, ...flags], { from: 'user' });
    for (const option of options)
      if (String(command.opts()[option.attributeName()]) !== (option.argChoices?.[0] ?? '77'))
        lost.push([...pathOf(command), option.long].join(' '));
  }
  assert.equal(lost, []);
});

test.run();
