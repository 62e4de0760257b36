/**
 * Fuzzes settings, command-line arguments, transaction syntax and node.json. Each input must be parsed
 * faithfully, or rejected with the right code and a message that locates the problem. No input may cause any
 * other error or pollute a prototype.
 */

import { spawnSync } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import * as fc from 'fast-check';
import * as assert from 'uvu/assert';
import { endpointsOf, positiveInteger } from '../../../../src/cli/endpoints.ts';
import { parseCondition, parseOperation, splitWords } from '../../../../src/cli/keys/txn_command.ts';
import { parseMember } from '../../../../src/cli/serve.ts';
import { type ErrorCode, KvError } from '../../../../src/foundation/errors.ts';
import { realPorts } from '../../../../src/foundation/real_ports.ts';
import { type Config, isAddress, parseConfig } from '../../../../src/foundation/settings/config.ts';
import { parseAddress } from '../../../../src/foundation/streams/address.ts';
import { initialMemberIdentity } from '../../../../src/node/directory/bootstrap.ts';
import { readIdentity, writeIdentity } from '../../../../src/node/directory/identity.ts';
import { crc32 } from '../../../../src/storage/crc32.ts';
import { MemoryDisk } from '../../../../src/storage/disk/memory_disk.ts';
import { temporaryDirectory } from '../../../support/processes.ts';
import { test } from '../../../support/suite.ts';
import {
  countInput,
  edgeParameters,
  edgeRuns,
  guardedAsync,
  report,
  requireAllowedError,
} from './edge_guard.ts';
import { mutate, noise, steps } from './mutations.ts';

const RUNS = edgeRuns(120);
const MAX_MESSAGE = 20_000;
const MAX_WORDS_MESSAGE = 90_000;
const NAMES = [
  '__proto__',
  'constructor',
  'prototype',
  'toString',
  'toJSON',
  'hasOwnProperty',
  '',
  ' ',
  '\u0000',
  '0',
];

function tryParse<T>(
  name: string,
  codes: readonly ErrorCode[],
  input: () => string,
  run: () => T,
): T | undefined {
  let value: T;
  try {
    value = run();
  } catch (error) {
    const refusal = requireAllowedError(name, error, codes, input);
    assert.ok(
      refusal.message.length <= (name === 'config' ? MAX_MESSAGE : MAX_WORDS_MESSAGE),
      `${name}: a message of ${refusal.message.length} characters`,
    );
    countInput(name, false);
    return undefined;
  }
  countInput(name, true);
  return value;
}

function describe(value: unknown): string {
  try {
    return String(JSON.stringify(value)).slice(0, 500);
  } catch (error) {
    return `${typeof value} (${String(error).slice(0, 80)})`;
  }
}

const defaults = parseConfig({});
const sections = Object.keys(defaults) as (keyof Config)[];
const settingNames = sections.flatMap((section) => Object.keys(defaults[section]));

function nested(depth: number, array: boolean): unknown {
  let value: unknown = 1;
  for (let i = 0; i < depth; i++) value = array ? [value] : { a: value };
  return value;
}

/** Values of every type, a few of which are valid for some setting. */
const oddValue: fc.Arbitrary<unknown> = fc.oneof(
  fc.constantFrom<unknown>(
    Number.NaN,
    Number.POSITIVE_INFINITY,
    -0,
    1e308,
    2 ** 53,
    -1,
    0.5,
    null,
    undefined,
    true,
    '',
    'fsync',
    '127.0.0.1:70000',
    '[::1]:0',
    10n,
    Symbol('x'),
    () => 1,
    new Date(Number.NaN),
    new Map([[1, 2]]),
    new Uint8Array(3),
    new Array(1000),
  ),
  fc.integer(),
  fc.integer({ min: 1, max: 1 << 30 }),
  fc.string(),
  fc.nat(60_000).map((length) => 'y'.repeat(length)),
  fc.jsonValue({ maxDepth: 3 }),
  fc.tuple(fc.constantFrom(1, 10, 300), fc.boolean()).map(([depth, array]) => nested(depth, array)),
  fc.constant(0).map(() => {
    const circle: Record<string, unknown> = {};
    circle['self'] = circle;
    return circle;
  }),
);
const anyName = fc.oneof(fc.constantFrom(...settingNames), fc.constantFrom(...NAMES), fc.string());
/** Builds an object in which every pair is an own property, even `__proto__`. */
function withOwnProperties(pairs: readonly (readonly [string, unknown])[]): object {
  const object = {};
  for (const [name, value] of pairs)
    Object.defineProperty(object, name, { value, enumerable: true, configurable: true, writable: true });
  return object;
}
const oddSection = fc.oneof(
  oddValue,
  fc.array(fc.tuple(anyName, oddValue), { maxLength: 4 }).map(withOwnProperties),
);
const oddConfig = fc.oneof(
  oddValue,
  fc
    .array(fc.tuple(fc.oneof(fc.constantFrom<string>(...sections), anyName), oddSection), { maxLength: 4 })
    .map(withOwnProperties),
);

test('accepts and freezes arbitrary settings, or throws CONFIG_INVALID with the path', async () => {
  await fc.assert(
    fc.property(oddConfig, (input) => {
      const config = tryParse(
        'config',
        ['CONFIG_INVALID'],
        () => describe(input),
        () => parseConfig(input),
      );
      assert.is(Object.keys({}).length, 0);
      assert.is(
        ({} as Record<string, unknown>)['a'],
        undefined,
        'nothing reaches the prototype of all objects',
      );
      if (config === undefined) return;
      assert.ok(Object.isFrozen(config) && sections.every((section) => Object.isFrozen(config[section])));
      assert.equal(parseConfig(config), config);
      assert.equal(Object.keys(config), Object.keys(defaults));
    }),
    edgeParameters(RUNS * 3),
  );
});

test('names an invalid setting in each config section', async () => {
  await fc.assert(
    fc.property(fc.constantFrom(...sections), anyName, oddValue, (section, name, value) => {
      const input = withOwnProperties([[section, withOwnProperties([[name, value]])]]);
      try {
        parseConfig(input);
        return;
      } catch (error) {
        if (!(error instanceof KvError)) throw new Error(`${describe(input)}: ${String(error)}`);
        assert.is(error.code, 'CONFIG_INVALID');
        assert.ok(error.message.includes(section), `${error.message} names no section`);
      }
    }),
    edgeParameters(RUNS * 3),
  );
});

test('rejects a setting named __proto__ like any other unknown setting', () => {
  for (const text of ['{"__proto__": {"limits": 1}}', '{"limits": {"__proto__": {"maxKeyBytes": 5}}}']) {
    const input: unknown = JSON.parse(text);
    assert.throws(
      () => parseConfig(input),
      (error: unknown) =>
        error instanceof KvError && error.code === 'CONFIG_INVALID' && /__proto__/.test(error.message),
      text,
    );
  }
});

test('rejects an invalid setting even when its value cannot be serialized as JSON', () => {
  const circle: Record<string, unknown> = {};
  circle['self'] = circle;
  for (const value of [10n, circle, nested(100_000, true), nested(100_000, false), 'x'.repeat(1 << 20)]) {
    for (const input of [{ limits: { maxKeyBytes: value } }, { limits: value }, value]) {
      let refusal: unknown;
      try {
        parseConfig(input);
      } catch (error) {
        refusal = error;
      }
      assert.ok(
        refusal instanceof KvError && refusal.code === 'CONFIG_INVALID',
        String(refusal).slice(0, 200),
      );
      assert.ok(refusal.message.length < MAX_MESSAGE, `${refusal.message.length} characters`);
    }
  }
});

test('kvorum serve rejects malicious config files with a one-line error', () => {
  const directory = temporaryDirectory();
  const main = fileURLToPath(new URL('../../../../src/cli/main.js', import.meta.url));
  const deep = `${'['.repeat(100_000)}${']'.repeat(100_000)}`;
  for (const text of [
    `{"server": ${deep}}`,
    '{"__proto__": {"server": {}}}',
    '{"node": {"__proto__": 1}}',
    'nope',
    '[]',
  ]) {
    writeFileSync(join(directory, 'c.json'), text);
    const args = [main, 'serve', '--data', join(directory, 'd'), '--config', join(directory, 'c.json')];
    const { status, stderr } = spawnSync(process.execPath, args, { encoding: 'utf8', timeout: 30_000 });
    assert.is(status, 1, stderr.slice(0, 500));
    assert.match(stderr, /CONFIG_INVALID/);
    assert.ok(stderr.length < 2_000 && !/\n\s+at /.test(stderr), stderr.slice(0, 2_000));
  }
});

const oddText = fc.oneof(
  fc.string({ maxLength: 40 }),
  fc.string({ unit: 'binary', maxLength: 40 }),
  fc.string({ unit: fc.constantFrom(...' "\'\\=!<>:/,[]0129abcxeputdelvalue\t\n'), maxLength: 60 }),
  fc
    .array(
      fc.constantFrom(
        'value',
        'version',
        'create',
        'mod',
        'exists',
        'missing',
        'put',
        'del',
        'get',
        'k',
        '=',
        '!=',
        '1',
        '-1',
        '1e400',
        '0x10',
        'NaN',
        '"',
        "'",
        '\\',
        '""',
        'a b',
      ),
      { maxLength: 6 },
    )
    .map((words) => words.join(' ')),
  fc.constantFrom(
    '[::1]:7400',
    '1=10.0.0.1:7401/10.0.0.1:7400',
    '9007199254740993=a:1/b:2',
    '[:]:1',
    'a:99999',
    `${'a:'.repeat(20_000)}`,
  ),
);

test('parses arbitrary command-line arguments or throws INVALID_ARGUMENT', async () => {
  const codes = ['INVALID_ARGUMENT'] as const;
  await fc.assert(
    fc.property(oddText, (text) => {
      const input = () => describe(text);
      const words = tryParse('words', codes, input, () => splitWords(text));
      if (words !== undefined)
        assert.equal(splitWords(words.map((word) => `'${word.replace(/[\\']/g, '\\$&')}'`).join(' ')), words);
      tryParse('condition', codes, input, () => parseCondition(text));
      tryParse('operation', codes, input, () => parseOperation(text));
      tryParse('endpoints', codes, input, () => endpointsOf({ endpoints: text }));
      const number = tryParse('integer', codes, input, () => positiveInteger('--x', text));
      if (number !== undefined) assert.ok(Number.isSafeInteger(number) && number >= 1);
      const member = tryParse('member', ['CONFIG_INVALID', 'INVALID_ARGUMENT'], input, () =>
        parseMember(text),
      );
      if (member !== undefined) assert.ok(Number.isSafeInteger(member.id));
      tryParse('address', ['INVALID_ARGUMENT', 'CONFIG_INVALID'], input, () => parseAddress(text));
      isAddress(text);
    }),
    edgeParameters(RUNS * 3),
  );
});

const FILE = '/data/node.json';

async function identityBytes(): Promise<Uint8Array> {
  const disk = new MemoryDisk();
  await disk.makeDirectory('/data/log');
  const founders = [1, 2, 3].map((id) => ({
    id,
    peerAddress: `10.0.0.${id}:1`,
    clientAddress: `10.0.0.${id}:2`,
  }));
  await writeIdentity(disk, '/data', initialMemberIdentity(realPorts().random, 2, founders, 'tables'));
  return new Uint8Array(await disk.readFile(FILE));
}

async function readBack(name: string, bytes: Uint8Array): Promise<unknown> {
  const disk = new MemoryDisk();
  await disk.makeDirectory('/data/log');
  const file = await disk.open(FILE, 'create');
  file.writeSync([bytes], 0);
  await file.close();
  const input = () => Buffer.from(bytes).toString().slice(0, 2_000);
  const outcome = await guardedAsync(
    name,
    bytes.length,
    1 << 20,
    ['CORRUPT', 'TREE_UNAVAILABLE', 'UNSUPPORTED_VERSION'],
    input,
    () => readIdentity(disk, '/data'),
  );
  if (outcome.ok) return outcome.value;
  assert.is(outcome.error.details['file'], FILE);
  return undefined;
}

test('a corrupted node.json yields the original content or CORRUPT', async () => {
  const bytes = await identityBytes();
  const written = await readBack('node.json', bytes);
  assert.ok(written !== undefined);
  await fc.assert(
    fc.property(steps, noise, async (how, other) => {
      const said = await readBack('node.json', mutate(bytes, other, how));
      if (said !== undefined) assert.equal(said, written);
      await readBack('node.json of noise', other);
    }),
    edgeParameters(RUNS),
  );
});

test('accepts node.json with arbitrary fields and a valid checksum, or throws CORRUPT', async () => {
  const document = JSON.parse(Buffer.from(await identityBytes()).toString()) as Record<string, unknown>;
  delete document['checksum'];
  const paths = ['formatVersion', 'clusterId', 'nodeId', 'tree', 'configuration', 'promote', ...NAMES];
  await fc.assert(
    fc.property(
      fc.constantFrom(...paths),
      fc.oneof(
        fc.jsonValue(),
        fc.constantFrom<unknown>(Number.MAX_VALUE, '99999999999999999999', 'memory', 2 ** 53),
      ),
      async (path, value) => {
        const changed = withOwnProperties(
          Object.entries(document)
            .filter(([name]) => name !== path)
            .concat([[path, value]]),
        );
        const checksum = crc32(Buffer.from(JSON.stringify(changed)))
          .toString(16)
          .padStart(8, '0');
        await readBack(
          'sealed node.json',
          Buffer.from(
            JSON.stringify(withOwnProperties([...Object.entries(changed), ['checksum', checksum]])),
          ),
        );
      },
    ),
    edgeParameters(RUNS),
  );
  await readBack('deep node.json', Buffer.from(`${'['.repeat(200_000)}${']'.repeat(200_000)}`));
  await readBack(
    'deep node.json',
    Buffer.from(
      JSON.stringify(document).replace(
        /"configuration":/,
        `$&${'['.repeat(100_000)}${']'.repeat(100_000)},"x":`,
      ),
    ),
  );
});

test.after(report);
test.run();
