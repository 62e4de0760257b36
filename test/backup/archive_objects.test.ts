/** Tests the naming and encoding of archive objects. */

import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import {
  generationOf,
  type LogSegment,
  parseGeneration,
  parseSegment,
  parseSnapshot,
  segmentName,
  snapshotName,
} from '../../src/backup/archive/archive_format.ts';
import {
  encryptionKeyOf,
  KIND_LOG,
  KIND_PART,
  openObject,
  readEncryptionKey,
  sealObject,
} from '../../src/backup/archive/sealed_object.ts';
import { decodeSegment, encodeSegment } from '../../src/backup/archive/segment_codec.ts';
import { KvError } from '../../src/foundation/errors.ts';
import { realPorts } from '../../src/foundation/real_ports.ts';
import type { Entry } from '../../src/raft/types.ts';
import { temporaryDirectory } from '../support/processes.ts';
import { test } from '../support/suite.ts';

const { random } = realPorts();
const generation = generationOf(3, '18446744073709551615');
const segment: LogSegment = {
  generation: generation.name,
  ...{ first: 7, last: 9, revision: 12, fromMs: 1_000, toMs: 2_000, leaseTerm: 4 },
};
const entries: Entry[] = [
  { index: 7, term: 2, kind: 1, data: new Uint8Array(0) },
  { index: 8, term: 2, kind: 0, data: Buffer.from('eight') },
  { index: 9, term: 3, kind: 2, data: Buffer.from('nine') },
];

const assertRejects = async (work: Promise<unknown>, code: string, words: RegExp): Promise<void> => {
  const error = await work.then(
    () => undefined,
    (thrown: unknown) => thrown,
  );
  assert.instance(error, KvError);
  assert.is((error as KvError).code, code);
  assert.match((error as KvError).message, words);
};

test('encodes backup metadata in object names with characters safe for any object store', () => {
  assert.is(
    segmentName(segment),
    'generations/00000003-ffffffffffffffff/log/0000000000000007-0000000000000009.r12.t1000-2000.e4.log',
  );
  assert.equal(parseSegment(segmentName(segment)), segment);
  const snapshot = { generation: generation.name, index: 9, revision: 12, timeMs: 2_000, leaseTerm: 4 };
  assert.match(snapshotName(snapshot), /^[0-9a-z/_.-]+$/);
  assert.equal(parseSnapshot(snapshotName(snapshot)), snapshot);
  assert.equal(parseGeneration(generation.name), generation);
  for (const name of ['', 'readme.txt', segmentName({ ...segment, first: 10 }), `${segmentName(segment)}x`]) {
    assert.is(parseSegment(name), undefined, name);
    assert.is(parseSnapshot(name), undefined, name);
  }
});

test('round-trips a backup object that is plain, compressed, encrypted or both', async () => {
  const key = encryptionKeyOf(new Uint8Array(32).fill(7));
  const content = Buffer.from('a text that repeats itself, '.repeat(100));
  for (const compress of [false, true]) {
    for (const with_ of [undefined, key]) {
      const sealed = await sealObject('a/b', KIND_LOG, content, { compress, key: with_, random });
      assert.equal(Buffer.from(await openObject('a/b', KIND_LOG, sealed, key)), content);
      assert.is(sealed.length < content.length, compress);
      assert.is(Buffer.from(sealed).includes('repeats'), !compress && with_ === undefined);
    }
  }
});

test('rejects a backup object that is corrupt, renamed, of another kind or under another key', async () => {
  const key = encryptionKeyOf(new Uint8Array(32).fill(7));
  const options = { compress: true, key, random };
  const sealed = Buffer.from(await sealObject('a', KIND_LOG, Buffer.from('content'), options));
  for (let at = 0; at < sealed.length; at++) {
    const damaged = Buffer.from(sealed);
    damaged[at]! ^= 1;
    await assertRejects(openObject('a', KIND_LOG, damaged, key), 'CORRUPT', /^a: /);
    await assertRejects(openObject('a', KIND_LOG, sealed.subarray(0, at), key), 'CORRUPT', /^a: /);
  }
  await assertRejects(openObject('b', KIND_LOG, sealed, key), 'CORRUPT', /modified or renamed/);
  await assertRejects(openObject('a', KIND_PART, sealed, key), 'CORRUPT', /type does not match its name/);
  await assertRejects(openObject('a', KIND_LOG, sealed, undefined), 'CONFIG_INVALID', /encryptKeyFile/);
  const other = encryptionKeyOf(new Uint8Array(32).fill(8));
  await assertRejects(openObject('a', KIND_LOG, sealed, other), 'CONFIG_INVALID', /another key/);
});

test('reads a 32-byte encryption key from a file in the common encodings', () => {
  const directory = temporaryDirectory();
  const bytes = Buffer.from(Array.from({ length: 32 }, (_, at) => at * 5));
  const file = join(directory, 'key');
  const hex = bytes.toString('hex');
  const utf16 = Buffer.concat([Buffer.from([0xff, 0xfe]), Buffer.from(`${hex}\r\n`, 'utf16le')]);
  for (const saved of [
    hex,
    `${hex.toUpperCase()}\r\n`,
    `\ufeff${hex}\n`,
    bytes.toString('base64'),
    bytes,
    utf16,
  ]) {
    writeFileSync(file, saved, { mode: 0o600 });
    assert.equal(Buffer.from(readEncryptionKey(file).bytes), bytes);
  }
  for (const wrong of ['', 'password', hex.slice(1)]) {
    writeFileSync(file, wrong);
    assert.throws(
      () => readEncryptionKey(file),
      (error: unknown) =>
        error instanceof KvError &&
        error.message.includes('openssl rand -hex 32') &&
        !error.message.includes('passw'),
    );
  }
  assert.throws(() => readEncryptionKey(join(directory, 'none')), /can't be read/);
});

test('rejects an archived log segment whose entries do not match its name', () => {
  const content = encodeSegment({ previousTerm: 1, entries });
  const decoded = decodeSegment(segment, content);
  assert.is(decoded.previousTerm, 1);
  assert.equal(
    decoded.entries.map((entry) => ({ ...entry, data: Buffer.from(entry.data).toString() })),
    entries.map((entry) => ({ ...entry, data: Buffer.from(entry.data).toString() })),
  );
  assert.throws(() => decodeSegment({ ...segment, last: 10 }, content), /does not match its name/);
  assert.throws(() => decodeSegment(segment, content.subarray(0, 9)), /malformed/);
  const backwards = encodeSegment({ previousTerm: 5, entries });
  assert.throws(() => decodeSegment(segment, backwards), /entry 7 is malformed/);
});

test.run();
