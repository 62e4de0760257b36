/** Tests the reading of files as people save them, and the parsers with random files in random pieces. */
import { gzipSync } from 'node:zlib';
import * as fc from 'fast-check';
import * as assert from 'uvu/assert';
import { type FileOptions, HEAD_LENGTH } from '../../src/transfer/files/file_source.ts';
import { JsonParser } from '../../src/transfer/files/json_parser.ts';
import { TableParser } from '../../src/transfer/files/table_parser.ts';
import { formatOfName } from '../../src/transfer/formats.ts';
import { MAX_RECORD_LENGTH, type RecordParser } from '../../src/transfer/record_parser.ts';
import type { TransferRecord } from '../../src/transfer/records.ts';
import { failureIfAnySync, failureOfSync, rejects } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';
import { groupsOf, pairsOf, sourceOf } from './file_records.ts';

type Content = string | Uint8Array;
const RANDOM = { seed: Number(process.env['KVORUM_SEED'] ?? 39), numRuns: 300 };
const BY_ID = { keyColumn: 'id' };
const KEY_VALUE = { keyColumn: 'key', valueColumn: 'value' };
const NAME_BY_ID = { keyColumn: 'id', valueColumn: 'full name' };
const utf16 = (text: string): Buffer => Buffer.from(text, 'utf16le');

const CLEAN = 'id,full name,city\n007,Zoë €,Oslo\n8,"Bob ""B"" Jr.",Köln\n';
const PEOPLE = [
  ['007', 'Zoë €'],
  ['8', 'Bob "B" Jr.'],
];
const SAVED: Readonly<Record<string, Content>> = {
  'no change': CLEAN,
  'a byte order mark': `\ufeff${CLEAN}`,
  'two byte order marks': `\ufeff\ufeff${CLEAN}`,
  'two byte order marks before a quote': `\ufeff\ufeff${CLEAN.replace('id', '"id"')}`,
  'UTF-16': utf16(`\ufeff${CLEAN}`),
  'big-endian UTF-16': utf16(`\ufeff${CLEAN}`).swap16(),
  'gzip around UTF-16': gzipSync(utf16(`\ufeff${CLEAN}`)),
  CRLF: CLEAN.replaceAll('\n', '\r\n'),
  CR: CLEAN.replaceAll('\n', '\r'),
  'mixed line ends, and no last one': CLEAN.replace('\n', '\r\n').trimEnd(),
  semicolons: CLEAN.replaceAll(',', ';'),
  tabs: CLEAN.replaceAll(',', '\t'),
  'tabs and no quoting': 'id\tfull name\n007\tZoë €\n8\tBob "B" Jr.\n',
  'a sep= line': `sep=:\n${CLEAN.replaceAll(',', ':')}`,
  'quotes around all cells': '"id","full name"\n"007","Zoë €"\n"8","Bob ""B"" Jr."\n',
  'spaces after the commas': CLEAN.replaceAll(',', ', '),
  'spaces before the commas': 'id ,full name ,city\n007 ,Zoë € ,Oslo\n8 ,Bob "B" Jr. ,Köln\n',
  'spaces between quotes and commas': '"id" ,"full name" ,city\n"007" ,"Zoë €" ,\n"8" ,"Bob ""B"" Jr." ,\n',
  'aligned columns': 'id ,full name      ,city\n007,Zoë €          ,Oslo\n8  ,"Bob ""B"" Jr.",Köln\n',
  'aligned columns, each as wide as its name':
    '"full   name","id",city\nZoë €        ,007 ,Oslo\nBob "B" Jr.  ,8   ,Köln\n',
  'a title': `Staff, by "id\n\nid,,\n${CLEAN}`,
  'empty rows': CLEAN.replaceAll('\n', '\n\n,,\n \n'),
  'empty columns': CLEAN.replaceAll('\n', ',,\n').replace(/^(?=.)/gm, ','),
  'another case and spaces in the header': CLEAN.replace('id,full name', ' ID ,Full  Name '),
  'a wrapped header': CLEAN.replace('full name', '"full\nname"'),
  'a repeated header': CLEAN.replace('\n8', '\n\ufeffid,full name,city\n8'),
};
for (const [kind, file] of Object.entries(SAVED))
  test(`reads the same records when a table has ${kind}`, async () => {
    for (const chunkBytes of [1, 1_000])
      assert.equal(await pairsOf(sourceOf(file, NAME_BY_ID, chunkBytes)), PEOPLE);
  });

test('reads an encoding that is named, unless a byte order mark says otherwise', async () => {
  assert.equal(await pairsOf(sourceOf(utf16(CLEAN), { ...NAME_BY_ID, encoding: 'utf-16le' })), PEOPLE);
  const options = { ...NAME_BY_ID, encoding: 'windows-1252' };
  assert.equal(await pairsOf(sourceOf(Buffer.from(CLEAN.replace('€', '\x80'), 'latin1'), options)), PEOPLE);
  assert.equal(await pairsOf(sourceOf(`\ufeff${CLEAN}`, options)), PEOPLE);
});

test('counts the lines that it leaves out when a table has a title and a repeated header', async () => {
  const source = sourceOf('sep=,\nStaff\n,,\nid,a\nTotal,\nid,a\n1,x\n', BY_ID);
  assert.equal(await pairsOf(source), [
    ['Total', '{"id":"Total","a":""}'],
    ['1', '{"id":"1","a":"x"}'],
  ]);
  assert.equal(source.leftOut(), { 'lines above the header': 1, 'repeated headers': 1 });
});

test('warns of a key that keeps its spaces', async () => {
  const source = sourceOf('key,value\nb,x \na1 ,y\n');
  await pairsOf(source);
  assert.match(source.warning!()!, 'the key in line 3 keeps the spaces around it');
});

test('keeps the spaces before commas when the columns are not aligned, or the spaces are in quotes', async () => {
  const KEPT = {
    'key,value\na  ,x \nb,y\n': ['a  ', 'x '],
    'key ,value\na, x \n': ['a', ' x '],
    'key  ,value\n"a " ," x"\n': ['a ', ' x'],
  };
  for (const [file, first] of Object.entries(KEPT)) assert.equal((await pairsOf(sourceOf(file)))[0], first);
});

test('warns when a cell spans lines, as it does between two stray quotes', async () => {
  const source = sourceOf('id,a\nid,"x"\n2,"x\n3,y"\n', BY_ID);
  assert.is((await pairsOf(source)).length, 2);
  assert.match(source.warning!()!, 'a quoted cell in line 3');
});

const BIG = '{ "n": 12345678901234567890, "x": [1.0, "]\\\\"] }';
const READ: readonly (readonly [string, string, FileOptions, string[][]])[] = [
  [
    'an object',
    `{"a": "x\\n", "b": ${BIG},\n"c":1e400}`,
    {},
    [
      ['a', 'x\n'],
      ['b', BIG],
      ['c', '1e400'],
    ],
  ],
  [
    'an object with a field "key"',
    '{"key": "k", "b": null}',
    {},
    [
      ['key', 'k'],
      ['b', 'null'],
    ],
  ],
  ['one record', `{"value": ${BIG}, "key": 12345678901234567890}`, {}, [['12345678901234567890', BIG]]],
  [
    'an array of records',
    '[{"key":"a","value":""},\n{"key":"b","value":2}]',
    {},
    [
      ['a', ''],
      ['b', '2'],
    ],
  ],
  ['an array of objects', `[${BIG}]`, { keyColumn: 'N' }, [['12345678901234567890', BIG]]],
  [
    'lines of objects',
    `${BIG}\r\n\r\n`,
    { keyColumn: 'n', valueColumn: 'x' },
    [['12345678901234567890', '[1.0, "]\\\\"]']],
  ],
  [
    'a table with inch marks, beside quoted cells that begin with a quote',
    'id,a\n1,15" monitor\n2,say "hi"\n3,"""a"",\nb"\n',
    { ...BY_ID, valueColumn: 'a' },
    [
      ['1', '15" monitor'],
      ['2', 'say "hi"'],
      ['3', '"a",\nb'],
    ],
  ],
  ['a table of pandas', ',id\n0,7\n', BY_ID, [['7', '{"id":"7"}']]],
  [
    "a table of R, by its rows' names",
    '"","mpg"\n"Fiat",32\n',
    { keyColumn: '#1' },
    [['Fiat', '{"mpg":"32"}']],
  ],
  [
    'a table with columns of JSON',
    'id,n,on,tags\n7,12345678901234567890,TRUE,\n',
    { ...BY_ID, jsonColumns: ['N', 'on', 'tags'] },
    [['7', '{"id":"7","n":12345678901234567890,"on":true}']],
  ],
  ['a table with paths of Windows', 'key\tvalue\na\tC:\\new\n', {}, [['a', 'C:\\new']]],
  ['a table with a NULL, named as TSV', 'key\tvalue\na\t\\N\n', { format: 'tsv' }, [['a', '\\N']]],
  [
    "Consul's export",
    '[{"key":"a/","flags":0,"value":""},{"key":"b","flags":1,"value":"ZGI="}]',
    KEY_VALUE,
    [
      ['a/', ''],
      ['b', 'db'],
    ],
  ],
  ["Consul's answer", '[{"Key":"a","Flags":0,"Value":null,"ModifyIndex":3}]', {}, [['a', '']]],
  [
    "like Consul's, and named as JSON",
    '[{"key":"a","flags":0,"value":"true"}]',
    { ...KEY_VALUE, format: 'json' },
    [['a', 'true']],
  ],
  [
    "etcdctl's, with sorted fields",
    '{"count":1,"header":{"cluster_id":1},"kvs":[{"key":"YQ==","mod_revision":2,"value":"Yg=="}]}',
    {},
    [['a', 'b']],
  ],
  ["mongoexport's", '{"_id":{"$oid":"65a1"}}', { keyColumn: '_id' }, [['65a1', '{"_id":{"$oid":"65a1"}}']]],
  ['an empty array', '[]', {}, []],
  ['a table of one column', 'id\n1\n', BY_ID, [['1', '{"id":"1"}']]],
  ["another program's keys and values", "Key;Value\n'a;base64:AA==\n", {}, [["'a", 'base64:AA==']]],
];
for (const [kind, file, options, pairs] of READ)
  test(`keeps the text of the values when the file is ${kind}`, async () => {
    assert.equal(await pairsOf(sourceOf(file, options)), pairs);
  });

test("keeps the expiry and decodes the values of wrangler's file, and names what it leaves out", async () => {
  const file = [
    { key: 'a', value: 'YQ==' },
    { key: 'b', value: 'YQ==', base64: true, expiration: 4_000_000_000, metadata: {} },
    { key: 'c', value: '', expiration: 4_000_000_000, expiration_ttl: 60 },
  ];
  const source = sourceOf(JSON.stringify(file));
  const read = [];
  for await (const group of groupsOf(source))
    read.push(...group.map(({ value, expiresAtMs, ttlMs }) => `${value} ${expiresAtMs} ${ttlMs}`));
  assert.equal(read, ['YQ== undefined undefined', 'a 4000000000000 undefined', ' undefined 60000']);
  assert.match(source.notes().join(), /wrangler.*the field "metadata"/);
});

test('says which fields it leaves out, and what it doubts', async () => {
  const said = async (file: string, options: FileOptions): Promise<string> => {
    const source = sourceOf(file, options);
    await pairsOf(source);
    return [...source.notes(), source.warning!()].join('; ');
  };
  assert.match(await said(CLEAN, NAME_BY_ID), 'left out the field "city"');
  assert.match(await said('{"id":1,"full name":"","a":1,"b":2}', NAME_BY_ID), 'the fields "a", "b"');
  assert.match(await said(',id\n0,7\n', BY_ID), 'left out the field "#1"');
  assert.match(await said('id\ta\n1\tx\\ny\n', BY_ID), '--format postgres');
  assert.match(await said('Exported,2026\nid,a\n1,x\n', BY_ID), 'line 2 is taken for the header');
  assert.match(await said('Report,Staff\nYear,2026\nid,a\n1,x\n', BY_ID), 'line 3 is taken for the header');
  assert.match(await said(CLEAN, { ...BY_ID, collection: 'c' }), 'ids such as 8 are imported as text');
  assert.is(await said(CLEAN, BY_ID), '');
});

test('refuses a row or a record before its cells or items fill the memory', () => {
  const parser = new TableParser('id,a\n', BY_ID);
  const wide = `id,a\n1${','.repeat(200_000)}`;
  assert.match(failureOfSync(() => parser.parse(wide, false, [])).message, 'more than 100000 cells');
  const many = `{"key":"a","value":[${'{},'.repeat(3_000_000)}0]}`;
  assert.match(
    failureOfSync(() => new JsonParser('', {}, true).parse(many, true, [])).message,
    'items and fields',
  );
});

const RECORD = '{"key":"a","value":"b"}\n';
const START = '{"kvorum":"export","format":1}\n';
const REFUSED: readonly (readonly [Content, RegExp, FileOptions?])[] = [
  [' \n', /nothing to read/],
  [Buffer.from('key,value\na,b\nc,Zoë\n', 'latin1'), /the text is not UTF-8.*--encoding windows-1252/],
  [Buffer.from('key,value\na,€').subarray(0, -1), /the text is not UTF-8/],
  [utf16('\ufeffkey,value\na,\ud800b'), /the text is not UTF-16LE/],
  [utf16(CLEAN), /without a byte order mark.*--encoding utf-16le/],
  [utf16(CLEAN).swap16(), /without a byte order mark.*--encoding utf-16be/],
  ['PK\x03\x04', /a workbook/],
  [gzipSync(CLEAN).subarray(0, -3), /gzip data is cut short/],
  [CLEAN, /no header with the column "key".*"id", "full name", "city".*--key-column/],
  [CLEAN, /no header with the column "idd"/, { keyColumn: 'idd' }],
  [CLEAN, /line 1: .* has no column "name"/, { keyColumn: 'id', valueColumn: 'name' }],
  ['key,value,note\n', /is not key, value/],
  ['key,value,expiresAtMs\n', /omit --key-column/, { keyColumn: 'key' }],
  ['key,value,expiresAtMs\na,b,1.9E+12', /line 2: expiresAtMs is "1.9E\+12"/],
  ['id,a,a\n', /more than one column "a"/, BY_ID],
  ['id,,a\n1,x,y', /line 2: column 2 has no name/, BY_ID],
  ['Title\r\nid,a\r\n1,"x\r\ny"\r\n\r\n2,x,y', /line 6: the header has 2 cells, but this row has 3/, BY_ID],
  ['id,a\n1', /line 2: the header has 2 cells, but this row has 1/, BY_ID],
  ['id,a\n1,x\n2,"y\n3,z\n', /line 3: a quote is never closed/, BY_ID],
  ['id\ta\n1\t"x\n2\t"y"\n', /line 2: a quote is never closed/, BY_ID],
  ['id,a\n1,"5" disk\n', /line 2: a cell goes on beside its quotes/, BY_ID],
  ['"id"\t"a"\n"1"\t"15\\" disk"\n', /line 2: a cell goes on beside its quotes/, BY_ID],
  ['| id | a |\n|----|---|\n| 1 | x |\n', /line 2: this row is a rule/, BY_ID],
  ['id\ta\nrow\t1\tx\n', /col.names = NA/, BY_ID],
  ['[{"key":"a","value":"","expiration":1900000000000}]', /expiration is in seconds/],
  ['id,a\n1, "disk"\n', /line 2: a cell goes on beside its quotes/, BY_ID],
  ['id,a\n1,"x\n2,"y"\n', /line 2: a cell goes on beside its quotes/, BY_ID],
  [
    'code,state\nGA,Georgia\nID,Idaho\nIL,Illinois\n',
    /line 3: "id" stands in a row of data.*"code", "state"/,
    BY_ID,
  ],
  ['code,state,note\nID,Idaho,\nIL,Illinois,\n', /line 2: "id" stands in a row of data/, BY_ID],
  ['code\nGA\nID\nIL\n', /line 3: "id" stands in a row of data/, BY_ID],
  [`id,a\n1,x${','.repeat(100_000)}\n`, /line 2: the row has more than 100000 cells/, BY_ID],
  [
    'id,n\n1,"4,50"',
    /line 2: the column "n" holds "4,50", which is not JSON/,
    { ...BY_ID, jsonColumns: ['n'] },
  ],
  ['{"id":1}', /--json-columns is for tables/, { ...BY_ID, jsonColumns: ['id'] }],
  ['id\ta\n1\tC:\\Users\n', /line 2: .* is no escape that COPY writes/, { ...BY_ID, format: 'postgres' }],
  ['{"header":{"cluster_id":1},"kvs":[],"more":true}', /without --limit/],
  ['{"header":{"cluster_id":1},"kvs":[', /cut short/],
  [
    '[{"key":"a","flags":0,"value":"YQ=="},\n{"key":"b","flags":0,"value":"b c"}]',
    /line 2: the file began as Consul/,
  ],
  ['{"_id":{"$oid":"65a1"},"name":"Ada"}', /mongoexport, add --key-column _id/],
  [
    `{"id":1,"text":"${'x'.repeat(3 * HEAD_LENGTH)}"}\n{"id":2}`,
    /line 1: the record has the fields "id", "text"/,
  ],
  ['REDIS0011\xfa', /Redis's own: start redis-server/],
  ['SQLite format 3\0\x10', /sqlite3 -csv -header/],
  ['--\n-- PostgreSQL database dump\n--\n', /psql's \\copy/],
  ['id,n\n1,2\nTotal,2\n', /line 3: the last row looks like totals/, BY_ID],
  ['Report by,ID\n,\nid,a\n1,x\n', /line 3: this row looks like the header/, BY_ID],
  ['\0\0\0\0\0\0', /use kvorum restore/],
  ['id,a,n\n1,x,2\nTotal,,2\n\n', /line 3: the last row looks like totals/, BY_ID],
  [`${RECORD}{"key":"a",\n"value":"b",}`, /line 3: invalid JSON/],
  [`${RECORD}{"key":"a"\n${RECORD}`, /line 2: the record does not end/],
  [`${RECORD}// note`, /line 2: expected a JSON object, found "\/\/ note"/],
  [`[${RECORD}`, /cut short: its last ] is missing/],
  [`[${RECORD}${RECORD}]`, /line 2: expected a comma or ]/],
  ['{"id":1}\n{"id":2}', /line 1: the record has the fields "id".*--key-column/],
  ['{"id":1}', /the record has the fields "id"/, { format: 'jsonl' }],
  ['{"users":[]}', /no field "id"; its fields are: "users"/, BY_ID],
  ['{"id":null}', /the key is "null"/, BY_ID],
  ['{"id":[9007199254740993]}', /numbers below 2\^53/, BY_ID],
  ['{"a":1} 2', /expected the end of the file/],
  ['{"a":1, b:2', /expected a key in double quotes/],
  ['{"a" 1', /expected a colon/],
  ['{"a":NaN}', /line 1: invalid JSON/],
  ['{"key":"a","value":"\\ud800"}', /lone surrogate.*valueBase64/],
  ['{"key":"a","valueBase64":"A!=="}', /"A!==" is not base64/],
  ['{"key":"a","value":"","valueBase64":""}', /both as text and as base64/],
  ['{"key":"a","value":"","expiresAtMs":1900000000}', /allowed: milliseconds since 1970/],
  [START + RECORD + START, /line 3: the export before this line is cut short/],
  [`${START}${RECORD}{"kvorum":"end","records":2}`, /had 2 records, but 1 are left/],
  [START.replace('1', '2'), /format 1 only/],
];
for (const [file, message, options] of REFUSED)
  test(`says ${message} when a file is wrong in that way`, async () => {
    assert.match((await rejects(pairsOf(sourceOf(file, options)), 'INVALID_ARGUMENT')).message, message);
  });

test('refuses options that cannot work before it reads', () => {
  assert.match(failureOfSync(() => sourceOf('', { valueColumn: 'a' })).message, 'requires --key-column');
  assert.match(failureOfSync(() => sourceOf('', { keyColumn: ' ' })).message, 'is empty');
  assert.match(failureOfSync(() => sourceOf('', { encoding: 'ansi' })).message, '--encoding is "ansi"');
});

test('takes the format from the extension when it names one', () => {
  const names = ['a.b.CSV', 'a.ndjson.gz', 'a.json', 'a.gz', 'csv', undefined];
  assert.equal(names.map(formatOfName), ['csv', 'jsonl', 'json', undefined, undefined, undefined]);
});

test('tells an object from records when the first one is longer than the head of the file', async () => {
  const long = 'x'.repeat(3 * HEAD_LENGTH);
  const sorted = { expiresAtMs: 4e12, key: 'a', value: long };
  for (const file of [{ a: long }, { key: 'a', value: long }, sorted])
    assert.ok((await pairsOf(sourceOf(JSON.stringify(file)))).join() === `a,${long}`);
});

test('stops collecting when a record never ends', () => {
  const text = `{"key":"${'x'.repeat(MAX_RECORD_LENGTH)}`;
  assert.match(
    failureOfSync(() => new JsonParser('', {}, true).parse(text, false, [])).message,
    'longer than',
  );
});

const TEXT = fc.string({ unit: fc.constantFrom(...'ab1 "\\,;:{}[]\n\r\té😀') });
const PIECE = fc.integer({ min: 1, max: 40 });

function parseInPieces(parser: RecordParser, file: string, length: number): unknown[][] {
  const records: TransferRecord[] = [];
  const chars = [...file];
  for (let at = 0; at < chars.length; at += length)
    parser.parse(chars.slice(at, at + length).join(''), false, records);
  parser.parse('', true, records);
  return records.map(({ key, value }) => [key, value]);
}

test('finds the source of every JSON value, wherever the pieces end', async () => {
  const value = fc.oneof(TEXT, fc.jsonValue({ stringUnit: 'grapheme' }), fc.dictionary(TEXT, fc.array(TEXT)));
  const indent = fc.constantFrom('', '\t', '\r\n ');
  await fc.assert(
    fc.property(fc.array(fc.tuple(TEXT, value)), indent, PIECE, (pairs, space, length) => {
      const json = (one: unknown): string => JSON.stringify(one, undefined, space);
      const expected = pairs.map(([key, one]) => [key, typeof one === 'string' ? one : json(one)]);
      const records = pairs.map(([key, one]) => `{"value":${space}${json(one)}${space},"key":${json(key)}}`);
      const fields = pairs.map(([key, one]) => `${json(key)}${space}:${space}${json(one)}`);
      const parse = (head: string, file: string): unknown =>
        parseInPieces(new JsonParser(head, {}, false), file, length);
      assert.equal(parse('[', records.join('\n')), expected);
      assert.equal(parse('[', `[${records.join(`,${space}`)}]`), expected);
      assert.equal(parse('{', `{${fields.join(`${space},`)}}`), expected);
    }),
    RANDOM,
  );
});

test('accepts a damaged JSON object only when JSON.parse does, but for a last comma', async () => {
  const file = '{"a": [1, {"b": "\\"}"}], "c": -1.5e3, "d": "x", "e": true}';
  const damage = fc.tuple(fc.nat(file.length), fc.nat(3), fc.constantFrom('', ...'"\\,:{}[] x1'));
  await fc.assert(
    fc.property(damage, PIECE, ([at, removed, added], length) => {
      const damaged = `{${file.slice(1, at + 1)}${added}${file.slice(at + 1 + removed)}`;
      if (
        failureIfAnySync(() => parseInPieces(new JsonParser('{', {}, false), damaged, length)) === undefined
      )
        JSON.parse(damaged.replace(/,\s*\}$/, '}'));
    }),
    { ...RANDOM, numRuns: 2_000 },
  );
});

test('finds every cell of a table, whatever its delimiter and wherever the pieces end', async () => {
  const rows = fc.array(
    fc.tuple(
      TEXT.map((text) => `k${text}`),
      TEXT,
    ),
  );
  const [delimiters, ends] = [fc.constantFrom(...',;\t|'), fc.constantFrom('\n', '\r\n', '\r')];
  await fc.assert(
    fc.property(rows, delimiters, ends, PIECE, (pairs, delimiter, end, length) => {
      const cell = (text: string): string => (/^\w*$/.test(text) ? text : `"${text.replaceAll('"', '""')}"`);
      const file = [['key', 'value'], ...pairs].map((row) => row.map(cell).join(delimiter)).join(end);
      assert.equal(
        parseInPieces(new TableParser(file, {}), file, length),
        pairs.map((pair) => [...pair]),
      );
    }),
    RANDOM,
  );
});

test('reads an object field by field with the format object, which the error names', async () => {
  const object = { format: 'object' } as const;
  const refused = [
    { save: 'Gem', key: 'Nøgle', value: 'Værdi' },
    { key: 'Nøgle', value: 'Værdi', expiration: 'Udløb' },
    { key: 'Nøgle', value: 'Værdi', expiresAtMs: 'Udløb' },
    { key: { one: 'Nøgle' }, value: { one: 'Værdi' } },
    { kvorum: 'export', format: 'csv' },
  ];
  for (const fields of refused) {
    const file = JSON.stringify(fields, undefined, 2);
    assert.match(
      (await rejects(() => pairsOf(sourceOf(file)), 'INVALID_ARGUMENT')).message,
      '--format object',
    );
  }
  for (const fields of [...refused, { key: 'a', value: 'b' }, { header: { revision: 1 }, kvs: [] }]) {
    const pairs = Object.entries(fields).map(([name, one]) => [
      name,
      typeof one === 'string' ? one : JSON.stringify(one),
    ]);
    assert.equal(await pairsOf(sourceOf(JSON.stringify(fields), object, 3)), pairs);
  }
  for (const file of ['[{"id":1}]', '{"id":1}\n{"id":2}']) {
    assert.not.match(
      (await rejects(() => pairsOf(sourceOf(file)), 'INVALID_ARGUMENT')).message,
      '--format object',
    );
  }
  const ofArray = await rejects(() => pairsOf(sourceOf('[{"id":1}]', object)), 'INVALID_ARGUMENT');
  assert.match(ofArray.message, 'expected a JSON object');
  assert.match(failureOfSync(() => sourceOf('', { ...object, ...BY_ID })).message, 'omit --key-column');
});

test.run();
