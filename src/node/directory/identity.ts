/**
 * Who a data directory belongs to: written once when the node is created, checked at every start.
 *
 *     node.json := { formatVersion, clusterId, nodeId, tree, configuration, promote, checksum }
 *
 * `configuration` is the one in force before the first log entry: the founding members, or nobody for a node that joins a running cluster (it learns
 * the members from the log). `promote`: the node asks to become a voter once it has caught up. `checksum` (checksummed_json.ts) is missing in files of early releases.
 *
 * Invariants: a directory with a log but without node.json is refused.
 */
import * as z from 'zod';
import { type ErrorCode, KvError, messageOf } from '../../errors.ts';
import { decodeConfiguration, encodeConfiguration } from '../../raft/configuration.ts';
import type { Configuration, NodeId } from '../../raft/types.ts';
import type { Disk } from '../../storage/disk/disk.ts';
import { checksumOf, checksumSchema, refuseNewer, writeSealedJson } from './checksummed_json.ts';
import { writeFirstRecord } from './epoch_record.ts';

const FORMAT_VERSION = 1;
const FILE = 'node.json';
/** What is no damage. */
const PERMANENT: ReadonlySet<ErrorCode> = new Set(['TREE_UNAVAILABLE', 'UNSUPPORTED_VERSION']);

export interface Identity {
  /** Decimal, 64 bits. */
  readonly clusterId: string;
  readonly nodeId: NodeId;
  readonly tree: 'tables' | 'rocksdb';
  readonly configuration: Configuration;
  readonly promote: boolean;
}

const schema = z.strictObject({
  formatVersion: z.literal(FORMAT_VERSION),
  clusterId: z.string().regex(/^\d{1,20}$/),
  nodeId: z.number().int().min(1),
  tree: z.enum(['tables', 'rocksdb']),
  configuration: z.unknown(),
  promote: z.boolean(),
  checksum: checksumSchema.optional(),
});

const treeSchema = z.looseObject({ tree: z.string().regex(/^[a-z]{1,20}$/) });
/** Trees that there were before, and that nothing reads any more. */
const FORMER_TREES: readonly string[] = ['memory'];

/** @throws KvError TREE_UNAVAILABLE for a directory of a version whose tree is gone */
function refuseUnknownTree(file: string, path: string, document: unknown): void {
  const { data } = treeSchema.safeParse(document);
  if (data === undefined || !FORMER_TREES.includes(data.tree)) return;
  throw new KvError(
    'TREE_UNAVAILABLE',
    `${path} was made with the tree "${data.tree}", which this version does not have any more; its data was not touched. In a cluster, remove this node and let it ` +
      'join again with an empty directory. A store of one node: copy its keys to a new directory with the version that made it',
    { details: { file, tree: data.tree } },
  );
}

/** undefined when the directory holds no node yet. REQUIRES: its log directory exists. @throws KvError CORRUPT, TREE_UNAVAILABLE, UNSUPPORTED_VERSION */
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
    const given: unknown = JSON.parse(text);
    refuseNewer(file, given, FORMAT_VERSION);
    refuseUnknownTree(file, path, given);
    const { checksum, ...document } = schema.parse(given);
    if (checksum !== undefined && checksum !== checksumOf(document)) throw new Error('the checksum is wrong');
    const { clusterId, nodeId, tree, configuration, promote } = document;
    const bytes = new TextEncoder().encode(JSON.stringify(configuration));
    return { clusterId, nodeId, tree, promote, configuration: decodeConfiguration(bytes) };
  } catch (cause) {
    if (cause instanceof KvError && PERMANENT.has(cause.code)) throw cause;
    const why = messageOf(cause);
    throw new KvError('CORRUPT', `${file} is damaged: ${why}`, {
      cause,
      details: { file, offset: 0, problem: why },
    });
  }
}

export async function writeIdentity(disk: Disk, path: string, identity: Identity): Promise<void> {
  const { clusterId, nodeId, tree, promote } = identity;
  const configuration: unknown = JSON.parse(
    new TextDecoder().decode(encodeConfiguration(identity.configuration)),
  );
  // First: a directory with node.json alone is one from before epochs were recorded.
  await writeFirstRecord(disk, path, identity);
  const document = { formatVersion: FORMAT_VERSION, clusterId, nodeId, tree, configuration, promote };
  await writeSealedJson(disk, path, FILE, document);
}
