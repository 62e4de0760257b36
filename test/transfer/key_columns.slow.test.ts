/** Tests imports with several key columns, with keys that repeat, and with MongoDB's UUIDs. */
import * as assert from 'uvu/assert';
import { open } from '../../src/embedded/open.ts';
import { collection } from '../../src/layers/collections.ts';
import { rejects } from '../support/outcomes.ts';
import { killAll, kvorum, reuseCommandProcess, temporaryDirectory } from '../support/processes.ts';
import { test } from '../support/suite.ts';
import { pairsOf, sourceOf } from './file_records.ts';

reuseCommandProcess();
test.after(() => killAll());

async function newLab() {
  const path = `${temporaryDirectory()}/data`;
  const store = await open({ path, shared: true });
  const run = async (status: number, line: string, input = '') => {
    const ended = await kvorum(['--data', path, ...line.split(' ')], { input });
    assert.is(ended.status, status, ended.stderr);
    return ended;
  };
  const idsOf = async (name: string) => (await collection(store, name).list()).entries.map(({ id }) => id);
  return { store, run, idsOf, [Symbol.asyncDispose]: () => store.close() };
}

const BOTH = '--key-column hall --key-column seat';
const SEATS = 'seat,hall,guest\n1,east,Ann\n2,east,Bob\n1,007,Cy\n';
const IDS = [
  ['007', 1],
  ['east', 1],
  ['east', 2],
];

test('makes tuple ids of several key columns, and gets them back from every export', async () => {
  await using lab = await newLab();
  const { run, idsOf } = lab;
  await run(0, `import --collection seats ${BOTH} --json-columns seat`, SEATS);
  assert.equal(await idsOf('seats'), IDS);
  for (const format of ['csv', 'tsv', 'json', 'jsonl'])
    for (const [at, columns] of [BOTH, '--key-column id', '--key-column a --key-column b'].entries()) {
      const { stdout, stderr } = await run(0, `export --collection seats --format ${format} ${columns}`);
      const types = / --json-columns \S+/.exec(stderr)?.[0].replaceAll("'", '') ?? '';
      await run(0, `import --collection ${format}${at} ${columns}${types}`, stdout);
      assert.equal(await idsOf(`${format}${at}`), IDS);
    }
  const refusal = async (columns: string) => (await run(1, `export --collection seats ${columns}`)).stderr;
  assert.match(await refusal('--key-column seat --key-column hall'), 'the field "seat"');
  assert.match(await refusal(`${BOTH} --key-column row`), '2 parts');
});

test('makes tuple keys of several key columns, and a text key of one that is named twice', async () => {
  await using lab = await newLab();
  const { store, run } = lab;
  await run(0, `import ${BOTH} --value-column guest`, SEATS);
  await run(
    0,
    `import ${BOTH} --value-column guest --prefix ["p"] --tuple`,
    '{"hall":"w","seat":3,"guest":"Di"}',
  );
  await run(0, 'import --key-column guest --key-column guest --value-column hall', SEATS);
  const values = await store.getMany([['east', '2'], ['p', 'w', 3], 'Cy']);
  assert.equal(
    values.map((value) => Buffer.from(value ?? []).toString()),
    ['Bob', 'Di', '007'],
  );
});

test('names the line and the column when a part of a key is missing or invalid', async () => {
  await using lab = await newLab();
  for (const [input, flags, problem] of [
    ['hall,guest\neast,Ann\n', '', /line 1: .*no column "seat"/],
    ['hall,seat\neast,\n', ' --json-columns seat', /line 2: .*"seat"/],
    ['hall,seat,guest\n,,Ann\n', '', /line 2: .*empty/],
    ['hall\tseat\neast\t\\N\n', ' --format postgres', /line 2: .*"seat"/],
    ['{"hall":"east"}', '', /line 1: .*no field "seat"/],
    ['{"hall":"east","seat":null}', '', /line 1: .*"seat"/],
    ['{"hall":"east","seat":9007199254740993}', '', /line 1: .*"seat"/],
  ] as const)
    assert.match((await lab.run(1, `import ${BOTH}${flags}`, input)).stderr, problem);
});

test('counts the rows that replace each other, next to each other or far apart', async () => {
  await using lab = await newLab();
  const rows = Array.from({ length: 6_000 }, (_, at) => `k${at},${'x'.repeat(30)}\n`).join('');
  const file = `id,note\nk0,first\n${rows}k1,last\n`;
  for (const place of ['--prefix p/', '--collection c']) {
    const said = async (flags: string) =>
      (await lab.run(0, `import --key-column id ${place} ${flags}`, file)).stdout;
    assert.match(await said('--dry-run'), /^would import 6000 of 6002/);
    assert.match(
      await said('--overwrite --dry-run'),
      /^would import 6000 of 6002.*\nwould replace 2 records/s,
    );
    assert.match(await said('--overwrite'), /^imported 6000 of 6002.*\nreplaced 2 records.*\n.*--key-column/);
    assert.is(JSON.parse(await said('--overwrite --json')).repeated, 2);
  }
});

test('reads a UUID as its text in every form of extended JSON', async () => {
  const [uuid, base64] = ['00112233-4455-4677-8899-aabbccddeeff', 'ABEiM0RVRneImaq7zN3u/w=='];
  const fileOf = (id: unknown): string => JSON.stringify({ _id: id });
  for (const [id, isLegacy] of [
    [{ $binary: { base64, subType: '04' } }, false],
    [{ $binary: { subType: '4', base64 } }, false],
    [{ $type: '04', $binary: base64 }, false],
    [{ $uuid: uuid }, false],
    [{ $binary: { base64, subType: '03' } }, true],
    [{ $binary: base64, $type: '03' }, true],
  ] as const) {
    const source = sourceOf(fileOf(id), { keyColumn: '_id' });
    assert.equal(await pairsOf(source), [[uuid, fileOf(id)]]);
    assert.is(/byte order/.test(source.warning?.() ?? ''), isLegacy);
    assert.match(
      (await rejects(pairsOf(sourceOf(fileOf(id))), 'INVALID_ARGUMENT')).message,
      '--key-column _id',
    );
  }
  for (const $binary of [
    { base64, subType: '00' },
    { base64: 'AAAA', subType: '04' },
    { base64: `!${base64}`, subType: '04' },
  ])
    await rejects(pairsOf(sourceOf(fileOf({ $binary }), { keyColumn: '_id' })), 'INVALID_ARGUMENT');
});

test.run();
