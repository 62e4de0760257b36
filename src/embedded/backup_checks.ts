/**
 * The checks by which `open` and `startServer` fail if their `backup` cannot work.
 *
 * Invariant: they change nothing in the data directory, nor in an archive that they refuse.
 */
import { statSync } from 'node:fs';
import { parseGeneration } from '../backup/archive/archive_format.ts';
import { type ArchiveStatus, readArchiveStatus } from '../backup/archive/archive_lease.ts';
import { type ListedArchive, readArchive } from '../backup/archive/archive_reader.ts';
import type { ArchiveTarget } from '../backup/archive/archive_target.ts';
import type { EncryptionKey } from '../backup/archive/sealed_object.ts';
import { probeTarget } from '../backup/archiver/archiver.ts';
import { checkKey } from '../backup/archiver/open_generation.ts';
import { KvError } from '../foundation/errors.ts';
import { sleep } from '../foundation/pacing/sleep.ts';
import type { Ports } from '../foundation/ports.ts';
import { readIdentity } from '../node/directory/identity.ts';
import { readLineageFile } from '../node/directory/lineage_record.ts';
import { asStorageError } from '../node/stop_reason.ts';
import { NodeDisk } from '../storage/disk/node_disk.ts';
import type { NodeStatus } from '../wire/messages/messages.ts';

/** How long an owner that has just started may take to acquire the archive's lease. */
const OWNER_WAIT_MS = 10_000;
const POLL_MS = 100;

/** The start of the id of every archiver that runs in the directory's owner. */
export const archiverPrefix = (clusterId: string, path: string): string =>
  `${clusterId}-${statSync(path).ino}-`;

/**
 * @param path The data directory. Undefined for a node that has yet to join its cluster.
 * @throws KvError CONFIG_INVALID, or any error of the target
 */
export async function checkArchive(
  target: ArchiveTarget,
  key: EncryptionKey | undefined,
  path: string | undefined,
  ports: Ports,
): Promise<void> {
  // Read the archive first: another process may be creating the store, and then the archive.
  const archive = await readArchive(target);
  const problem = await otherStoreIn(archive, path, ports).catch((error: unknown) => {
    throw asStorageError(error);
  });
  if (problem !== undefined)
    throw new KvError('CONFIG_INVALID', `cannot back up ${path} to ${target.displayName}: ${problem}`);
  await checkKey(target, key, archive);
  await probeTarget(target, ports.random);
}

async function otherStoreIn(
  { status, coverage }: ListedArchive,
  path: string | undefined,
  ports: Ports,
): Promise<string | undefined> {
  if (path === undefined) return undefined;
  const archived = coverage.generations.map(({ clusterId }) => clusterId);
  const disk = new NodeDisk();
  const identity = (await disk.exists(`${path}/node.json`)) ? await readIdentity(disk, path) : undefined;
  const clusterId = identity?.clusterId;
  if (clusterId === undefined)
    return archived.length === 0
      ? undefined
      : 'it holds the backup of a store that is not in this directory: restore it with "kvorum restore --from", or choose another location';
  if (
    isLive(status, ports) &&
    !status.id.startsWith(archiverPrefix(clusterId, path)) &&
    !isBeside(status, clusterId)
  )
    return `${status.holder} is archiving another store or a copy there: choose another location, or wait a minute if it has ended`;
  // A restore takes the newest generation, so this store would hide the writes of its successor.
  if (archived.includes(clusterId) && archived.at(-1) !== clusterId)
    return 'a store that was restored from it has continued there: open that one, or choose another location';
  const { parent } = (await readLineageFile(disk, path, clusterId)).lineage;
  // A restored store continues the archive of its origin, which a snapshot file does not name.
  const isOwn = (id: string): boolean =>
    id === clusterId || id === parent?.clusterId || parent?.clusterId === '';
  if (archived.length === 0 || archived.some(isOwn)) return undefined;
  return 'it holds the backup of another store: choose another location';
}

/** @throws KvError CONFIG_INVALID unless the shared directory is being archived to `target` */
export async function checkOwnersBackup(
  target: ArchiveTarget,
  path: string,
  ownerStatus: () => Promise<NodeStatus>,
  ports: Ports,
): Promise<void> {
  for (let waitedMs = 0; ; waitedMs += POLL_MS) {
    const [status, { clusterId, pid }] = await Promise.all([readArchiveStatus(target), ownerStatus()]);
    const isOwners =
      status?.id.startsWith(archiverPrefix(clusterId, path)) && status.holder.endsWith(`:${pid}`);
    if (isLive(status, ports) && (isOwners || isBeside(status, clusterId))) return;
    if (waitedMs >= OWNER_WAIT_MS)
      throw new KvError(
        'CONFIG_INVALID',
        `process ${pid} owns ${path} and does not back it up to ${target.displayName}: give it the same \`backup\`, or end it`,
      );
    await sleep(ports, POLL_MS);
  }
}

/** Compares two machines' clocks, so the result may decide on an error, but never on who holds the lease. */
function isLive(status: ArchiveStatus | undefined, { clock }: Ports): status is ArchiveStatus {
  return status?.released === false && status.renewedMs + status.ttlMs > clock.wallMs();
}

/** Whether the lease's holder is a `kvorum backup start` for this store, or one of its members. */
function isBeside({ id, progress }: ArchiveStatus, clusterId: string): boolean {
  const archived = progress && parseGeneration(progress.generation)?.clusterId;
  return !id.startsWith(`${clusterId}-`) && (archived ?? clusterId) === clusterId;
}
