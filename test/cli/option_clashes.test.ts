/** Tests that no option of the command line takes the value of another one, or a word of the user. */
import { type Command, CommanderError, type Option } from 'commander';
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

/** Returns the arguments that the command gets, or its exit status and output. No command runs. */
function outcomeOf(line: string): string {
  const program = createProgram(addAllCommands);
  let output = '';
  const write = (text: string): void => {
    output += text;
  };
  for (const command of treeOf(program)) {
    command.exitOverride().configureOutput({ writeOut: write, writeErr: write, outputError: write });
    if (command.commands.length === 0) command.action(() => write(command.args.join(' ')));
  }
  try {
    program.parse(line.split(' '), { from: 'user' });
    return output;
  } catch (error) {
    if (!(error instanceof CommanderError)) throw error;
    return `${error.exitCode}: ${output}`;
  }
}

test('refuses the flags of a locked command unless -- comes before it', () => {
  for (const flags of ['--json', '--timeout 30s', '--ttl=5s', '--help', '-V', '-x', '-- file'])
    assert.match(outcomeOf(`lock name ./report sales ${flags}`), /^1: .*put -- before the command/, flags);
  assert.is(outcomeOf('lock name --ttl 5s --json ./report sales'), 'name ./report sales');
  assert.is(outcomeOf('lock name --ttl 5s -- ./report --json -- -V'), 'name ./report --json -- -V');
});

test('fails in every command when an argument would print the help or the version', () => {
  for (const command of treeOf(createProgram(addAllCommands))) {
    if (command.registeredArguments.length === 0) continue;
    const path = pathOf(command).join(' ');
    for (const words of ['k -Vq', 'k -V', 'k --version', '-V', 'k -h', 'k --help'])
      assert.match(outcomeOf(`${path} ${words}`), /^1: /, `${path} ${words}`);
    assert.match(outcomeOf(`--json ${path} --help`), /^0: Usage/, path);
  }
  assert.match(outcomeOf('--json -V'), /^0: \d/);
  assert.match(outcomeOf('serve --version'), /^0: \d/);
  assert.match(outcomeOf('upgrade finish --version 6'), /^1: /);
  assert.match(outcomeOf('help put'), /^0: Usage/);
  assert.is(outcomeOf('put k -- -Vq'), 'k -Vq');
  assert.is(outcomeOf('incr k -5 --json'), 'k -5');
});

test("refuses an option's value that the program would take for an option of its own", () => {
  for (const words of ['-Vq', '--json --reverse', '--timeout=1s --reverse'])
    assert.match(outcomeOf(`scan --start ${words}`), /^1: .*--start=VALUE/, words);
  assert.is(outcomeOf('scan --start=-Vq --end -x'), '');
});

test('does not print a refused word that may be a value', () => {
  const lines = [
    'put k -s3cret',
    'set k --s3cret',
    'put k --secret --ttl 5s',
    'put k v -ps3cret',
    'put k -Vs3cret',
  ];
  for (const line of [...lines, 'elect name --s3cret!', 'put k -----BEGIN\ns3cret']) {
    assert.match(outcomeOf(line), /^1: .*put -- before/, line);
    assert.not.match(outcomeOf(line), /s[3e]cret/, line);
  }
  assert.match(outcomeOf('put k v --tll 5s'), /unknown option '--tll'\s+\(Did you mean --ttl/);
  assert.match(outcomeOf('put --tll 5s k v'), "unknown option '--tll'");
});

test.run();
