/**
 * The JSON manifest that lists the parts of an archived snapshot file.
 *
 * Each part is a separate object. A store of any size can thus be streamed, and a failed part can be retried
 * on its own.
 */
import * as z from 'zod';
import { KvError } from '../../foundation/errors.ts';
import { type ArchivedSnapshot, damagedObject, partsFolder, snapshotName } from './archive_format.ts';

const nonNegativeInt = z.number().int().min(0).max(Number.MAX_SAFE_INTEGER);
const schema = z.object({
  index: nonNegativeInt,
  term: nonNegativeInt,
  revision: nonNegativeInt,
  timeMs: nonNegativeInt,
  /** The size of the snapshot file, including its trailer (docs/formats/snapshot.md). */
  sizeBytes: nonNegativeInt,
  /** Names of the parts in order, and how many bytes of the file each holds. */
  parts: z.array(z.object({ name: z.string(), sizeBytes: nonNegativeInt })).min(1),
});

export type SnapshotParts = Readonly<z.infer<typeof schema>>;

export const encodeParts = (parts: SnapshotParts): Uint8Array => Buffer.from(JSON.stringify(parts));

/** @throws KvError CORRUPT if the manifest is malformed or does not match the object's name */
export function decodeParts(snapshot: ArchivedSnapshot, content: Uint8Array): SnapshotParts {
  const name = snapshotName(snapshot);
  const { data } = schema.safeParse(parseJson(name, content));
  if (data === undefined) throw damagedObject(name, 'its list of parts is malformed');
  const { index, revision, timeMs } = snapshot;
  if (data.index !== index || data.revision !== revision || data.timeMs !== timeMs)
    throw damagedObject(name, 'it lists another snapshot than its name says');
  const folder = partsFolder(snapshot.generation);
  if (data.parts.some((part) => !part.name.startsWith(folder)))
    throw damagedObject(name, 'it lists parts of elsewhere');
  if (data.parts.reduce((sum, part) => sum + part.sizeBytes, 0) !== data.sizeBytes)
    throw damagedObject(name, 'its parts are not as long as the whole');
  return data;
}

function parseJson(name: string, content: Uint8Array): unknown {
  try {
    return JSON.parse(Buffer.from(content).toString());
  } catch (cause) {
    throw new KvError('CORRUPT', `${name}: its list of parts is malformed`, { cause });
  }
}
