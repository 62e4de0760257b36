/**
 * `open({ path, readOnly: true })`: a node on a disk that keeps its changes in memory (read_only_disk.ts).
 *
 * Invariant: no call is accepted whose effect would be lost with that memory. Keys and leases still expire.
 */
import { invalidArgument, KvError } from '../foundation/errors.ts';
import { propertyOf } from '../foundation/is_object.ts';
import { realPorts } from '../foundation/real_ports.ts';
import { DISK_LIMIT_ONLY } from '../kv/compaction.ts';
import { onlyReads } from '../kv/write_effects.ts';
import { nodeNotFoundError } from '../node/offline/locked_directory.ts';
import { CALLS, type CallName } from '../service/calls.ts';
import { type ServiceCall, withMiddleware } from '../service/pipeline.ts';
import type { LocalService } from '../service/service.ts';
import { ReadOnlyDisk } from '../storage/disk/read_only_disk.ts';
import { EmbeddedChannel } from './embedded_channel.ts';
import { type EmbeddedNodeOptions, startEmbeddedNode } from './embedded_node.ts';
import type { AnyStore, OpenSettings } from './open_options.ts';
import { identityIn } from './processes/participant.ts';
import { storeView } from './store_view.ts';

export async function openReadOnly(settings: OpenSettings): Promise<AnyStore> {
  for (const name of ['memory', 'shared', 'readers', 'backup', 'join'] as const)
    if (settings.options[name]) throw invalidArgument(`\`readOnly\` cannot be combined with \`${name}\``);
  const { service, stop } = await startReadOnly(settings);
  const channel = new EmbeddedChannel(service, stop, realPorts().timers);
  return storeView(settings, { channel });
}

/**
 * @param why Continues the message of a refused write.
 * @throws KvError NOT_FOUND, UNSUPPORTED, or as `startEmbeddedNode`
 */
export async function startReadOnly(
  { path, config, logger }: Pick<EmbeddedNodeOptions, 'path' | 'config' | 'logger'>,
  why = '',
): Promise<{
  readonly service: LocalService;
  stop(): Promise<void>;
}> {
  const identity = await identityIn(path);
  if (identity === undefined) throw nodeNotFoundError(path);
  if ([identity.tree, config.storage.tree].includes('rocksdb'))
    throw new KvError('UNSUPPORTED', 'a store on RocksDB cannot be opened read-only');
  const keepsHistory = { ...config, node: { ...config.node, ...DISK_LIMIT_ONLY } };
  const node = await startEmbeddedNode({ path, logger, config: keepsHistory, disk: new ReadOnlyDisk() });
  const begin = (call: ServiceCall): void => {
    if (changesStore(call)) throw new KvError('PERMISSION_DENIED', `${path} is open read-only${why}`);
  };
  const service: LocalService = {
    ...withMiddleware(node.service, realPorts().clock, [{ begin }]),
    getValue: (key) => node.service.getValue(key),
    borrow: (key, revision) => node.service.borrow(key, revision),
  };
  return { service, stop: () => node.stop(false) };
}

function changesStore({ operation, command }: ServiceCall): boolean {
  if (operation === 'write') return command === undefined || !onlyReads(command);
  const changes = propertyOf(propertyOf(CALLS[operation as CallName], 'tcp'), 'changes');
  return changes === true || ['leases.keepAlive', 'reclaimMember'].includes(operation);
}
