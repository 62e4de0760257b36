/** Reads the marks that tell a directory's history from a fork of it (docs/internals/formats/lineage.md). */
import { readIdentity } from '../../src/node/directory/identity.ts';
import { readLineageFile } from '../../src/node/directory/lineage_record.ts';
import { NodeDisk } from '../../src/storage/disk/node_disk.ts';

export async function marksIn(path: string): Promise<string[]> {
  const disk = new NodeDisk();
  const { lineage } = await readLineageFile(disk, path, (await readIdentity(disk, path))!.clusterId);
  return lineage.terms.map(({ mark }) => mark).filter((mark) => mark !== '');
}
