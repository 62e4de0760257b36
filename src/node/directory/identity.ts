/**
 * Reads and writes node.json, which says which node of which cluster a data directory belongs to. A restarted
 * node takes its IDs from this file, and a directory without the file counts as new. The file is written at
 * creation and checked at every start. Only `tree` ever changes (rocksdb_conversion.ts).
 *
 *     node.json := { formatVersion, clusterId, nodeId, tree, configuration, promote, checksum }
 *
 * - `configuration` is the membership before the first log entry. It lists the initial members, or is empty
 *   for a joining node, which learns the members from the log.
 * - `promote` makes the node request promotion to voter once it has caught up.
 * - `checksum` (checksummed_json.ts) is missing in files from early releases.
 *
 * Invariant: a directory with a log but no node.json is rejected.
 */
import * as z from 'zod';
import { type ErrorCode, KvError, messageOf } from '../../foundation/errors.ts';
import { lazy } from '../../foundation/lazy.ts';
import { decodeConfiguration, encodeConfiguration } from '../../raft/configuration.ts';
import type { Configuration, NodeId } from '../../raft/types.ts';
import type { Disk } from '../../storage/disk/disk.ts';
import { checksumOf, checksumSchema, rejectNewerFormat, writeChecksummedJson } from './checksummed_json.ts';
import { writeFirstRecord } from './epoch_record.ts';

const FORMAT_VERSION = 1;
const FILE = 'node.json';
/**
 * These errors from reading node.json mean that this release cannot use the directory, not that the file is
 * damaged. They are passed on unchanged, whereas all other errors become CORRUPT.
 */
const INCOMPATIBILITY_CODES: ReadonlySet<ErrorCode> = new Set(['TREE_UNAVAILABLE', 'UNSUPPORTED_VERSION']);

export interface Identity {
  /** A 64-bit integer as a decimal string. */
  readonly clusterId: string;
  readonly nodeId: NodeId;
  readonly tree: 'tables' | 'rocksdb';
  readonly configuration: Configuration;
  readonly promote: boolean;
}

const schema = lazy(() =>
  z.strictObject({
    formatVersion: z.literal(FORMAT_VERSION),
    clusterId: z.string().regex(/^\d{1,20}$/),
    nodeId: z.number().int().min(1),
    tree: z.enum(['tables', 'rocksdb']),
    configuration: z.unknown(),
    promote: z.boolean(),
    checksum: checksumSchema().optional(),
  }),
);

const treeSchema = lazy(() => z.looseObject({ tree: z.string().regex(/^[a-z]{1,20}$/) }));
/** Tree backends that are no longer supported. */
const REMOVED_TREE_BACKENDS: readonly string[] = ['memory'];

/** @throws KvError TREE_UNAVAILABLE if the directory uses a tree backend that was removed */
function rejectRemovedTree(file: string, path: string, document: unknown): void {
  const { data } = treeSchema().safeParse(document);
  if (data === undefined || !REMOVED_TREE_BACKENDS.includes(data.tree)) return;
  throw new KvError(
    'TREE_UNAVAILABLE',
    `${path} was created with the storage backend "${data.tree}", which this release no longer supports; its data was not touched. In a cluster, remove this node and let it ` +
      'join again with an empty directory. For a single node, copy its keys to a new directory with the release that created it',
    { details: { file, tree: data.tree } },
  );
}

/**
 * Reads node.json. Returns undefined if the directory is not initialized.
 * REQUIRES: the log directory exists.
 * @throws KvError CORRUPT, TREE_UNAVAILABLE, UNSUPPORTED_VERSION
 */
export async function readIdentity(disk: Disk, path: string): Promise<Identity | undefined> {
  const file = `${path}/${FILE}`;
  if (!(await disk.exists(file))) {
    if ((await disk.list(`${path}/log`)).length > 0) {
      throw new KvError('CORRUPT', `${file} is missing although ${path}/log is not empty`, {
        details: { file, offset: 0, problem: 'missing' },
      });
    }
    return undefined;
  }
  const text = new TextDecoder().decode(await disk.readFile(file));
  try {
    const parsed: unknown = JSON.parse(text);
    rejectNewerFormat(file, parsed, FORMAT_VERSION);
    rejectRemovedTree(file, path, parsed);
    const { checksum, ...document } = schema().parse(parsed);
    if (checksum !== undefined && checksum !== checksumOf(document)) throw new Error('checksum mismatch');
    const { clusterId, nodeId, tree, configuration, promote } = document;
    const bytes = new TextEncoder().encode(JSON.stringify(configuration));
    return { clusterId, nodeId, tree, promote, configuration: decodeConfiguration(bytes) };
  } catch (cause) {
    if (cause instanceof KvError && INCOMPATIBILITY_CODES.has(cause.code)) throw cause;
    const why = messageOf(cause);
    throw new KvError('CORRUPT', `${file} is damaged: ${why}`, {
      cause,
      details: { file, offset: 0, problem: why },
    });
  }
}

export async function writeIdentity(disk: Disk, path: string, identity: Identity): Promise<void> {
  // Write `epochs.json` before node.json. After a crash in between, a directory with only node.json would be
  // mistaken for one from an old release that kept no epochs.
  await writeFirstRecord(disk, path, identity);
  await replaceIdentity(disk, path, identity);
}

/** Atomically writes node.json, and leaves `epochs.json` as it is. */
export async function replaceIdentity(disk: Disk, path: string, identity: Identity): Promise<void> {
  const { clusterId, nodeId, tree, promote } = identity;
  const configuration: unknown = JSON.parse(
    new TextDecoder().decode(encodeConfiguration(identity.configuration)),
  );
  const document = { formatVersion: FORMAT_VERSION, clusterId, nodeId, tree, configuration, promote };
  await writeChecksummedJson(disk, path, FILE, document);
}
