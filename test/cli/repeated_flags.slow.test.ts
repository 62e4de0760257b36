/** Gives every flag of every command twice. */
import { type Command, CommanderError, type Option } from 'commander';
import * as assert from 'uvu/assert';
import { addAllCommands } from '../../src/cli/full_program.ts';
import { commandPath, createProgram } from '../../src/cli/program.ts';
import { startServer } from '../../src/server/start_server.ts';
import { killAll, kvorum, temporaryDirectory } from '../support/processes.ts';
import { test } from '../support/suite.ts';

const treeOf = (command: Command): Command[] => [command, ...command.commands.flatMap(treeOf)];
const isLeaf = ({ commands }: Command): boolean => commands.length === 0;
const PROGRAM = createProgram(addAllCommands);

interface Parsed {
  readonly value?: string;
  readonly error?: string;
  readonly warnings?: string;
}

/** Returns the value that the command gets for `option`, or the usage error. No command runs. */
function parsed(
  path: string,
  option: Option,
  flags: readonly string[],
  before: readonly string[] = [],
): Parsed {
  const program = createProgram(addAllCommands);
  const command = treeOf(program).find((one) => commandPath(one) === path)!;
  for (const one of treeOf(program)) one.exitOverride().configureOutput({ outputError() {}, writeErr() {} });
  const args = command.registeredArguments.filter(({ required }) => required).map(() => 'x');
  const mandatory = command.options.filter(({ mandatory, long }) => mandatory && long !== option.long);
  command.action(() => undefined);
  const { write } = process.stderr;
  let warnings = '';
  process.stderr.write = (text) => {
    warnings += text;
    return true;
  };
  try {
    program.parse(
      [...before, ...path.split(' '), ...args, ...mandatory.map(({ long }) => `${long}=1`), ...flags],
      {
        from: 'user',
      },
    );
  } catch (error) {
    if (error instanceof CommanderError) return { error: error.message };
    throw error;
  } finally {
    process.stderr.write = write;
  }
  const name = option.attributeName();
  return { value: String(command.opts()[name] ?? program.opts()[name]), warnings };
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

test('accumulates a list, refuses a second selection, and takes the last value of any other flag with a warning', () => {
  const lists = new Set<string>();
  const refused = new Set<string>();
  for (const { path, option } of FLAGS.filter(({ option }) => option.required || option.optional)) {
    const [first, second] = option.argChoices ?? ['71', '72'];
    const {
      value,
      error,
      warnings = '',
    } = parsed(path, option, [option.long!, first!, `${option.long}=${second}`]);
    if (error !== undefined) refused.add(option.flags);
    else if (value === second) {
      assert.match(warnings, `only the last ${option.long} `, path);
      assert.not.match(warnings, /7[12]/, 'a value may be a secret');
    } else {
      assert.is(warnings, '', `${path} ${option.long}`);
      assert.is(value, `${first},${second}`, `${path} ${option.long}`);
      lists.add(option.flags);
    }
  }
  assert.equal([...refused].sort(), [
    '--collection <name>',
    '--end <key>',
    '--endpoints <list>',
    '--from <url>',
    '--operation <name>',
    '--prefix <prefix>',
    '--redis-match <pattern>',
    '--redis-sessions [prefix]',
    '--start <key>',
    '--state <state>',
    '--to <key>',
  ]);
  assert.equal([...lists].sort(), [
    '--action <names>',
    '--cluster <list>',
    '--else <operation>',
    '--head <hash:sequence>',
    '--host <list>',
    '--if <condition>',
    '--json-columns <names>',
    '--key <file>',
    '--key-column <name>',
    '--redis-keyv <namespace>',
    '--then <operation>',
  ]);
});

test('accepts every flag twice when its value is the same', () => {
  for (const { path, option } of FLAGS) {
    const once = [option.long!, ...(option.required ? [option.argChoices?.[0] ?? '71'] : [])];
    const { value, error, warnings = '' } = parsed(path, option, [...once, ...once]);
    assert.equal([error, warnings], [undefined, ''], `${path} ${option.long}`);
    if (option.required && !option.description.includes('may be repeated')) assert.is(value, once[1]);
  }
});

test('takes the last of a flag and its negation, with a warning', () => {
  const pairs = FLAGS.flatMap(({ path, option, command }) =>
    command.options
      .filter((other) => other.negate && other !== option && other.attributeName() === option.attributeName())
      .map((other) => ({ path, option, negation: other.long! })),
  );
  assert.ok(pairs.length > 20);
  for (const { path, option, negation } of pairs) {
    const flag = [option.long!, ...(option.required ? ['x'] : [])];
    assert.is(parsed(path, option, [negation, ...flag]).value, flag[1] ?? 'true', path);
    const { value, warnings = '' } = parsed(path, option, [...flag, negation]);
    assert.is(value, 'false', path);
    assert.match(warnings, `${negation} overrides ${option.long}`, path);
  }
});

test('takes the last value of a global flag on either side of the command, and warns once', () => {
  for (const option of PROGRAM.options.filter(({ required, long }) => required && long !== '--endpoints'))
    for (const path of ['get', 'local', 'member list'])
      for (const split of [0, 1, 3]) {
        const flags = ['71', '72', '71'].map((value) => `${option.long}=${value}`);
        const { value, warnings = '' } = parsed(path, option, flags.slice(split), flags.slice(0, split));
        assert.is(value, '71', `${path} ${option.long}`);
        assert.match(warnings, /^kvorum: warning: .*\n$/);
      }
});

test('joins several --cluster unless they name a member twice', () => {
  for (const { path, option } of FLAGS.filter(({ option }) => option.flags === '--cluster <list>')) {
    const members = (...lists: string[]) =>
      parsed(
        path,
        option,
        lists.map((list) => `--cluster=${list}`),
      ).value;
    assert.is(members('1=a,2=b', '3=c'), '1=a,2=b,3=c');
    assert.is(members('1=a,2=b', '3=c, 2=d'), '3=c, 2=d');
  }
});

test('refuses a second --endpoints, and writes to neither cluster', async () => {
  const config = { server: { clientListen: '127.0.0.1:0', peerListen: '127.0.0.1:0' } };
  const start = () => startServer({ path: temporaryDirectory(), config });
  const [earlier, last] = [await start(), await start()];
  try {
    const [alias, own] = [earlier, last].map(({ clientAddress }) => `--endpoints=${clientAddress}`);
    for (const { status, stderr } of [
      await kvorum([alias!, own!, 'put', 'k1', 'v']),
      await kvorum([alias!, 'put', 'k2', 'v', '--json', own!]),
      await kvorum([alias!, 'shell'], { input: `put k3 v ${alias} ${own}\n` }),
    ]) {
      assert.is.not(status, 0);
      assert.match(stderr, /--endpoints .* takes one value: .*commas/);
    }
    assert.equal([await earlier.store.count('k'), await last.store.count('k')], [0, 0]);
    assert.is((await kvorum([alias!, 'shell'], { input: `put k4 v ${own}\n` })).status, 0);
    assert.equal([await earlier.store.count('k'), await last.store.count('k')], [0, 1]);
  } finally {
    await Promise.all([earlier.stop(), last.stop()]);
  }
});

test.after(killAll);
test.run();
