/** The public `restoreSnapshot`: what `kvorum restore FILE` does, for a program. */
import { statSync } from 'node:fs';
import { resolve } from 'node:path';
import { KnownOptions } from '../client/requests/known_options.ts';
import { invalidArgument } from '../foundation/errors.ts';
import { realPorts } from '../foundation/real_ports.ts';
import { type ConfigInput, parseConfig } from '../foundation/settings/config.ts';
import { DEFAULT_BUMP_REVISION } from '../node/offline/raised_revision.ts';
import { restoreDirectory } from '../node/offline/restore.ts';
import { refuseEmptyPath } from '../storage/disk/foreign_directory.ts';
import { NodeDisk } from '../storage/disk/node_disk.ts';

/** The options of `restoreSnapshot`. */
export interface RestoreSnapshotOptions {
  /** A file with the chunks of `store.snapshot()`, or from `kvorum snapshot save`. */
  readonly file: string;
  /** The data directory to create. It must be empty or missing. */
  readonly path: string;
  /** The settings that the store will run with. They matter if they choose a `storage.tree`. */
  readonly config?: ConfigInput<number | string> | undefined;
}

const OPTIONS = new KnownOptions('restoreSnapshot', ['file', 'path', 'config']);
/** Like an embedded store, the node records its real addresses when it first runs as a server. */
const MEMBER = { id: 1, peerAddress: 'embedded:0', clientAddress: 'embedded:0' };

export async function restoreSnapshot(options: RestoreSnapshotOptions): Promise<void> {
  const { file, path, config } = OPTIONS.check(options, true);
  if (typeof file !== 'string' || typeof path !== 'string')
    throw invalidArgument('restoreSnapshot needs two names: restoreSnapshot({ file, path })');
  refuseEmptyPath(path);
  if (statSync(file, { throwIfNoEntry: false })?.isDirectory())
    throw invalidArgument(`${file} is a directory, not a snapshot: an archive needs "kvorum restore"`);
  await restoreDirectory({
    disk: new NodeDisk(),
    ports: realPorts(),
    config: parseConfig(config),
    file: resolve(file),
    path: resolve(path),
    nodeId: MEMBER.id,
    members: [MEMBER],
    bumpRevision: DEFAULT_BUMP_REVISION,
  });
}
