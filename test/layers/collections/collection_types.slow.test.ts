/** Tests which declarations and finds of collections the compilers reject. */
import * as assert from 'uvu/assert';
import { COMPILERS, compile } from '../../releases/compilers.ts';
import { test } from '../../support/suite.ts';

const HEAD = [
  "import type { Store } from 'kvorum';",
  "import { type Collection, collection, type FindRangeOptions, type Id, type IndexValue } from 'kvorum/collections';",
  "import * as v from 'valibot';",
  "import { z } from 'zod';",
  'declare const store: Store, value: IndexValue, id: Id, range: FindRangeOptions;',
  'const shape = { city: z.string(), age: z.number(), at: z.date(), home: z.looseObject({ zip: z.string() }), pets: z.array(z.looseObject({ kind: z.string() })) };',
  'const loose = z.looseObject(shape);',
  "const users = collection(store, 'u', { schema: loose, indexes: { city: {}, age: {}, at: {}, adult: { by: (u) => u.age > 17 }, place: { fields: ['city', 'age'] } } });",
  'const parsing = z.object({ at: z.string().transform((text) => new Date(text)) });',
  "const events = collection(store, 'e', { schema: parsing, stored: z.object({ at: z.date() }), indexes: { at: {} } });",
];
const SCHEMAS = [
  'z.object(shape)',
  'loose',
  'z.object(shape).catchall(z.unknown())',
  'z.object({ city: z.string(), home: z.object({ zip: z.string() }) }).catchall(z.string())',
  'z.union([loose, z.looseObject({ other: z.string() })])',
  'z.union([z.object({ other: z.string() }), z.object(shape)])',
  'v.looseObject({ city: v.string(), home: v.optional(v.looseObject({ zip: v.string() })) })',
  'v.objectWithRest({ city: v.string(), home: v.object({ zip: v.string() }) }, v.number())',
];
/** Each line must compile with the first choice in «right|wrong», and fail with the second. */
const CASES = [
  ...SCHEMAS.flatMap((schema) =>
    ['«city|ctiy»: {}', "'home.«zip|zap»': {}", "pair: { fields: ['home.zip', '«city|ctiy»'] }"].map(
      (index) => `collection(store, 'u', { schema: ${schema}, indexes: { ${index} } });`,
    ),
  ),
  "collection(store, 'u', { schema: loose, indexes: { 'pets.«kind|knid»': {} } });",
  "collection(store, 'u', { schema: «z.record(z.string(), z.number())|loose», indexes: { other: {} } });",
  "collection<z.infer<typeof loose>>(store, 'u', { indexes: { «city|ctiy»: {} } });",
  "collection<z.infer<typeof loose>>(store, 'u', { indexes: { pair: { fields: ['«city|ctiy»'] } } });",
  "{ const _: Collection<z.infer<typeof loose>> = collection(store, 'u', { schema: loose, indexes: { «city|ctiy»: {} } }); }",
  '{ const _: Collection<«z.infer<typeof loose>|{ sku: string }»> = users; }',
  "events.put(1, { at: «'2020'|new Date()» });",
  "events.update(1, (old) => «old|({ at: '2020' })»);",
  "events.withIds<number>().migrate((old) => «old|({ at: '2020' })»);",
  "store.transaction((tx) => events.in(tx).update(1, (old) => «old|({ at: '2020' })»));",
  "collection(store, 'e', { schema: parsing }).update(1, (old) => «({ at: '2020' })|old»);",
  "collection(store, 'e', { schema: parsing, stored: v.object({ at: v.«date|string»() }) });",
  "users.find('«city|ctiy»', value);",
  "users.find('age', «1|'1'»);",
  "users.find('age', «id|String(id)»);",
  "users.find('«age|adult»', id);",
  "users.find('city', «id|id || undefined»);",
  "users.find('place', ['a', «1|'b'»]);",
  "users.findOne('at', «new Date()|'2020'»);",
  "users.findRange('age', { gte: 1, lt: «2|'2'» });",
  "users.findRange('age', { «gte|gtee»: value });",
  "users.findRange('age', { gte: value, «limit|limt»: 1 });",
  "users.findRange('«age|adult»', { gte: id });",
  "users.findRange('age', { anyOf: «[1, 2]|['1']» });",
  "users.findRange('age', { anyOf: «[value]|[true]» });",
  "users.findRange('place', { prefix: ['a'], gte: «1|'b'» });",
  "users.findRange('place', { prefix: ['a'], gte: «id|true» });",
  "users.findRange('city', { startsWith: «'a'|1» });",
  "users.count('age', «range|{ gte: 'a' }»);",
  "users.count('age', «value|'a'»);",
  "users.scan('age', «value|'a'»);",
  "users.scan('place', { prefix: [«'a'|1»], lt: 3 }, { limit: 1 });",
  'users.list({ gte: «1|true», limit: 1 });',
  "users.scan({ startsWith: «'a'|1» });",
  '<I, O, X extends string>(c: Collection<I, O, X>, index: X) => c.scan(index, «range|{ gtee: 1 }»);',
  "<I, O, X extends string>(c: Collection<I, O, X>, index: X) => c.count(index, «['a', new Date()]|null»);",
  "<I, O, X extends string>(c: Collection<I, O, X>, index: X) => c.find(«index|'city'», value);",
  '<I, O>(c: Collection<I, O>, one: I) => c.putMany([{ id, value: «one|1» }]);',
  "users.withIds<[string, number]>().getMany([['a', «1|'b'»]]);",
];
const chosen = (choice: '$1' | '$2', cases = CASES): string[] =>
  cases.map((line) => line.replace(/«(.*?)\|(.*)»/, choice));

for (const compiler of COMPILERS)
  test(`${compiler} rejects a call only when it has a misspelt field or a value of the wrong type`, () => {
    const lines = [...HEAD, ...chosen('$1'), ...chosen('$2')];
    const errors = compile(compiler, { 'app.ts': lines.join('\n') });
    assert.equal([...new Set(errors.map(({ line, message }) => lines[line - 1] ?? message))], chosen('$2'));
  });

test('takes instants and plain dates where they fit, and no path into them', () => {
  const head = [
    ...HEAD.slice(0, 2),
    "import { queue } from 'kvorum/queue';",
    'declare const store: Store, at: Temporal.Instant, on: Temporal.PlainDate, zoned: Temporal.ZonedDateTime;',
    'const schema = z.custom<{ at: Temporal.Instant; on: Temporal.PlainDate; url: URL }>();',
    "import { z } from 'zod';",
    "const events = collection(store, 'e', { schema, indexes: { at: {}, on: {} } });",
  ];
  const cases = [
    "events.findRange('at', { gte: new Date(), lt: «at|on» });",
    "events.find('on', «on|at»);",
    "collection(store, 'e', { schema, indexes: { '«on|on.year»': {} } });",
    "collection(store, 'e', { schema, indexes: { '«at|url.host»': {} } });",
    "queue(store, 'q').enqueue(1, { runAt: «at|zoned» });",
  ];
  const lines = [...head, ...chosen('$1', cases), ...chosen('$2', cases)];
  const errors = compile('typescript', { 'app.ts': lines.join('\n') });
  assert.equal(
    [...new Set(errors.map(({ line, message }) => lines[line - 1] ?? message))],
    chosen('$2', cases),
  );
});

test('declares collections and queues without the library of Temporal', () => {
  const app = ['kvorum', 'kvorum/collections', 'kvorum/queue'].map((name) => `import '${name}';`).join('\n');
  const errors = compile('typescript-5.9', { 'app.ts': app }, { skipLibCheck: false });
  assert.equal(
    errors.filter(({ file }) => file.includes('kvorum/build/')),
    [],
  );
});

test.run();
