/** Tests that a node never accepts a corrupt identity from node.json. */

import * as assert from 'uvu/assert';
import { KvError } from '../../src/foundation/errors.ts';
import { realPorts } from '../../src/foundation/real_ports.ts';
import { initialMemberIdentity } from '../../src/node/directory/bootstrap.ts';
import { readIdentity, writeIdentity } from '../../src/node/directory/identity.ts';
import { MemoryDisk } from '../../src/storage/disk/memory_disk.ts';
import { test } from '../support/suite.ts';

const FILE = 'node/node.json';
const IDENTITY = initialMemberIdentity(
  realPorts().random,
  1,
  [1, 2, 3].map((id) => ({ id, peerAddress: `10.0.0.${id}:7401`, clientAddress: `10.0.0.${id}:7400` })),
  'tables',
);

async function diskWithIdentity(): Promise<MemoryDisk> {
  const disk = new MemoryDisk();
  await disk.makeDirectory('node/log');
  await writeIdentity(disk, 'node', IDENTITY);
  await disk.syncDirectory('node');
  disk.crash('none', () => 0);
  return disk;
}

async function readOrCorrupt(disk: MemoryDisk): Promise<'same' | 'corrupt'> {
  try {
    assert.equal(await readIdentity(disk, 'node'), IDENTITY);
    return 'same';
  } catch (error) {
    if (!(error instanceof KvError) || error.code !== 'CORRUPT') throw error;
    assert.is(error.details['file'], FILE);
    assert.type(error.details['offset'], 'number');
    return 'corrupt';
  }
}

test('detects any flipped bit in node.json that changes its content', async () => {
  const disk = await diskWithIdentity();
  const { length } = await disk.readFile(FILE);
  let found = 0;
  for (let offset = 0; offset < length; offset++) {
    for (let bit = 0; bit < 8; bit++) {
      disk.damage(FILE, offset, 1 << bit);
      if ((await readOrCorrupt(disk)) === 'corrupt') found++;
      disk.damage(FILE, offset, 1 << bit);
    }
  }
  assert.ok(found > length * 7, `${found} of ${length * 8} flips were found: the rest are in white space`);
  assert.is(await readOrCorrupt(disk), 'same');
});

test('detects a truncated or overwritten node.json', async () => {
  const whole = await diskWithIdentity();
  const { length } = await whole.readFile(FILE);
  for (let sizeBytes = 0; sizeBytes < length - 1; sizeBytes++) {
    const disk = whole.fork();
    disk.cutShort(FILE, sizeBytes);
    assert.is(await readOrCorrupt(disk), 'corrupt', `cut at ${sizeBytes} of ${length}`);
  }
  for (let from = 0; from + 40 < length; from += 7) {
    const disk = whole.fork();
    disk.misdirect(FILE, from, (from * 3 + 11) % (length - 20), 20);
    await readOrCorrupt(disk);
  }
});

test('reads a node.json that was written without a checksum', async () => {
  const disk = await diskWithIdentity();
  const text = new TextDecoder().decode(await disk.readFile(FILE));
  const { checksum, ...rest } = JSON.parse(text);
  assert.match(checksum, /^[0-9a-f]{8}$/);
  await disk.remove(FILE);
  const file = await disk.open(FILE, 'create');
  file.writeSync([new TextEncoder().encode(JSON.stringify(rest))], 0);
  assert.is(await readOrCorrupt(disk), 'same');
});

test('rejects a data directory created with the in-memory engine and suggests a remedy', async () => {
  const disk = await diskWithIdentity();
  const text = new TextDecoder().decode(await disk.readFile(FILE));
  await disk.remove(FILE);
  const file = await disk.open(FILE, 'create');
  file.writeSync([new TextEncoder().encode(text.replace('"tables"', '"memory"'))], 0);
  try {
    await readIdentity(disk, 'node');
    assert.unreachable('it was taken for a tree of today');
  } catch (error) {
    if (!(error instanceof KvError)) throw error;
    assert.is(error.code, 'TREE_UNAVAILABLE');
    assert.match(
      error.message,
      /^node was created with the storage backend "memory".*join again with an empty directory/,
    );
    assert.is(error.details['tree'], 'memory');
  }
});

test.run();
