/**
 * Tests that files from a later release are not reported as corrupt. The node rejects them with a specific
 * error and modifies no other file.
 */
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import * as assert from 'uvu/assert';
import { KvError } from '../../src/foundation/errors.ts';
import { realPorts } from '../../src/foundation/real_ports.ts';
import { parseConfig } from '../../src/foundation/settings/config.ts';
import { writeChecksummedJson } from '../../src/node/directory/checksummed_json.ts';
import { openStorage } from '../../src/node/directory/node_storage.ts';
import { checkDirectory } from '../../src/node/offline/check_directory.ts';
import type { Disk } from '../../src/storage/disk/disk.ts';
import { MemoryDisk } from '../../src/storage/disk/memory_disk.ts';
import { test } from '../support/suite.ts';
import { readFixture } from './kept_files.ts';
import { CLUSTER_CONFIG, extractToDisk, filesOfDisk, STORES } from './kinds.ts';

const FIXTURES_DIR = fileURLToPath(new URL('../../../test/releases/kept/0.1.0', import.meta.url));

async function editFile(disk: Disk, path: string, edit: (view: DataView) => void): Promise<void> {
  const bytes = new Uint8Array(await disk.readFile(path));
  edit(new DataView(bytes.buffer));
  const file = await disk.open(path, 'open');
  await file.write([bytes], 0);
  await file.close();
}

async function bumpJsonVersion(disk: MemoryDisk, path: string, name: string): Promise<void> {
  const { checksum: _, ...document } = JSON.parse(
    Buffer.from(await disk.readFile(`${path}/${name}`)).toString(),
  );
  await writeChecksummedJson(disk, path, name, { ...document, formatVersion: 2, more: 'unknown' });
}

const firstFileIn = async (disk: Disk, path: string): Promise<string> =>
  `${path}/${(await disk.list(path)).sort()[0]}`;

/** Edits that simulate a later format: a different version, and a checksum computed differently. */
const LATER_FORMAT_EDITS: Record<string, (disk: MemoryDisk, path: string) => Promise<void>> = {
  'node.json': (disk, path) => bumpJsonVersion(disk, path, 'node.json'),
  manifest: (disk, path) =>
    editFile(disk, `${path}/tree/MANIFEST`, (view) => {
      view.setUint16(8, 3, true);
      view.setUint8(view.byteLength - 1, view.getUint8(view.byteLength - 1) ^ 1);
    }),
  table: async (disk, path) =>
    editFile(disk, await firstFileIn(disk, `${path}/tree/tables`), (view) => {
      const footer = view.byteLength - 64;
      view.setUint16(footer + 36, 4, true);
      view.setUint8(footer + 52, view.getUint8(footer + 52) ^ 1);
    }),
};

const create = async () => {
  throw new Error('the directory holds a node');
};

for (const [what, edit] of Object.entries(LATER_FORMAT_EDITS)) {
  for (const name of what === 'table' ? ['closed'] : ['closed', 'cluster']) {
    test(`refuses to open a store whose ${what} is from a newer release (${name})`, async () => {
      const disk = new MemoryDisk();
      const { files } = readFixture(join(FIXTURES_DIR, `${name}.json.gz`));
      await extractToDisk(
        name === 'cluster'
          ? files
          : Object.fromEntries(Object.entries(files).map(([path, file]) => [`node-1/${path}`, file])),
        disk,
      );
      const path = 'node-1';
      await edit(disk, path);
      const before = await filesOfDisk(disk, path);
      const storage = name === 'cluster' ? CLUSTER_CONFIG.storage : STORES.closed;
      const open = () =>
        openStorage({
          disk,
          path,
          ports: realPorts(),
          config: parseConfig({ storage }),
          create,
        });
      const refused = async (run: () => Promise<unknown>): Promise<KvError> => {
        const error = await run().then(
          () => undefined,
          (reason: unknown) => reason,
        );
        assert.instance(error, KvError);
        assert.is((error as KvError).code, 'UNSUPPORTED_VERSION');
        return error as KvError;
      };
      assert.match((await refused(open)).message, 'a newer release wrote it');
      await refused(() => checkDirectory(disk, path, () => undefined));
      const after = await filesOfDisk(disk, path);
      // The log is opened before the tables are.
      const isKept = (file: string): boolean => what !== 'table' || !file.includes('/log');
      const changed = Object.keys({ ...before, ...after }).filter((file) => before[file] !== after[file]);
      assert.equal(changed.filter(isKept), [], 'nothing was touched');
      await writeChecksummedJson(disk, path, 'release.json', { release: '12.3.4' });
      assert.match((await refused(open)).message, 'Open it with Kvorum 12.3.4');
    });
  }
}

test('records in the data directory the newest release that has opened it', async () => {
  const disk = new MemoryDisk();
  const { files } = readFixture(join(FIXTURES_DIR, 'cluster.json.gz'));
  await extractToDisk(files, disk);
  const config = parseConfig(CLUSTER_CONFIG);
  const options = { disk, path: 'node-1', ports: realPorts(), config, create };
  const named = async () =>
    JSON.parse(Buffer.from(await disk.readFile('node-1/release.json')).toString()).release;
  await (await openStorage(options)).close();
  assert.match(await named(), /^\d+\.\d+\.\d+$/);
  await writeChecksummedJson(disk, 'node-1', 'release.json', { release: '12.3.4' });
  await (await openStorage(options)).close();
  assert.is(await named(), '12.3.4');
});

test.run();
