/** Tests what the shell offers for the word before the cursor. */
import * as assert from 'uvu/assert';
import { addAllCommands } from '../../../src/cli/full_program.ts';
import { createProgram } from '../../../src/cli/program.ts';
import { complete } from '../../../src/cli/shell/completer.ts';
import { KvError } from '../../../src/foundation/errors.ts';
import { open, type Store } from '../../../src/index.ts';
import { test } from '../../support/suite.ts';
import { eventually } from '../../support/waiting.ts';

let store: Store;

test.before(async () => {
  store = await open({ memory: true });
  const many = Array.from({ length: 500 }, (_, i) => `many/${i + 1_000}`);
  const keys = [
    "it's here",
    'bell\x07',
    'line\n1',
    'line\n2',
    'user/1/a',
    'user/1/b',
    'user/2',
    'x😀',
    'x😁',
  ];
  await store.batch([...keys, ...many].map((key) => ({ type: 'put', key, value: '' })));
});
test.after(() => store.close());

const offered = async (line: string, connect = async () => store): Promise<string[]> =>
  (await complete(line, createProgram(addAllCommands), connect))[0];

test('completes commands, options and their choices when no key is expected', async () => {
  assert.equal(await offered('wat'), ['watch ']);
  assert.equal(await offered('kvorum --timeout 1s lease gr'), ['grant ']);
  assert.equal(await offered('help lea'), ['lease ']);
  assert.equal(await offered('scan --mi'), ['--min-']);
  assert.equal(await offered('scan --min-'), ['--min-create-revision', '--min-mod-revision']);
  assert.equal(await offered('rm a --js'), ['--json ']);
  for (const line of ['put a us', 'nothing ', 'scan --limit us', 'get --tuple us', 'get -- --js'])
    assert.equal(await offered(line), [], line);
});

test('completes a key so that it parses back when it has quotes or control characters', async () => {
  assert.equal(await offered('get i'), [String.raw`'it'\''s here' `]);
  assert.equal(await offered(`set --ttl 1s "it's h`), [String.raw`'it'\''s here' `]);
  assert.equal(await offered('scan --start b'), ['base64:YmVsbAc= ']);
  assert.equal(await offered('get l'), ['line']);
  assert.equal(await offered('get line'), ['base64:bGluZQox', 'base64:bGluZQoy']);
  assert.equal(await offered('get x'), ['x😀', 'x😁']);
  assert.equal(await offered('get z'), []);
});

test('lists folders and a bounded number of keys when many match', async () => {
  assert.equal(await offered('ls u'), ['user/']);
  assert.equal(await offered('ls user/'), ['user/1/', 'user/2']);
  assert.ok((await offered('ls ')).includes('user/'));
  const many = await offered('get many/1');
  assert.equal([many.length, many[0], many.at(-1)], [61, 'many/1000', '(and more)']);
});

test('offers no keys when the store cannot be read', async () => {
  assert.equal(await offered('get u', () => Promise.reject(new KvError('UNAVAILABLE', 'down'))), []);
});

test('offers no keys when the connection takes too long', async () => {
  let choices: string[] | undefined;
  void offered('get u', () => new Promise(() => undefined)).then((result) => (choices = result));
  assert.equal(await eventually('the completion to give up', () => choices), []);
});

test.run();
