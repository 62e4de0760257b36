/**
 * `open({ path, shared: true })`: a store that any number of processes have open at once.
 *
 * Invariants:
 * - A guest's writes carry a session, so one that is sent again to the next owner is applied once.
 * - `close` lets this store's writes end, as it does for a store that is not shared.
 * - The backup runs in the owner. A guest with `backup` is refused unless it does, and its `close` waits
 *   until its writes are archived.
 */

import { ClusterClient } from '../../client/cluster/cluster_client.ts';
import { TcpChannel } from '../../client/cluster/tcp_channel.ts';
import { withSessions } from '../../client/retries/session_channel.ts';
import type { Channel } from '../../client/types/channel.ts';
import { KvError, messageOf } from '../../foundation/errors.ts';
import { weighty } from '../../foundation/observability/logger.ts';
import { realPorts, unrefPorts } from '../../foundation/real_ports.ts';
import type { NodeStatus } from '../../wire/messages/messages.ts';
import type { EmbeddedBackup } from '../embedded_backup.ts';
import { EmbeddedChannel } from '../embedded_channel.ts';
import { atExit, backupOf, OPEN_NO_PROGRESS_MS } from '../embedded_node.ts';
import type { AnyStore, OpenSettings } from '../open_options.ts';
import { storeView } from '../store_view.ts';
import { lastHeartbeatMs } from './directory_socket.ts';
import type { Owner } from './owner.ts';
import { identityIn, Participant } from './participant.ts';
import { SharedChannel } from './shared_channel.ts';

export async function openShared(settings: OpenSettings): Promise<AnyStore> {
  await refuseUnshareable(settings);
  const backup = await backupOf(settings);
  return participate(settings, backup).catch(async (error: unknown) => {
    await backup?.stop();
    throw error;
  });
}

async function participate(settings: OpenSettings, backup: EmbeddedBackup | undefined): Promise<AnyStore> {
  const { path, config, logger } = settings;
  const givenNodeSettings = settings.options.config?.node;
  const participant = await Participant.open({ path, config, givenNodeSettings, logger, takesOver: true });
  let direct: EmbeddedChannel | undefined;
  let isClosing = false;
  const own = ({ node }: Owner): EmbeddedChannel => {
    backup?.start(node);
    direct = new EmbeddedChannel(node.service, async () => undefined, realPorts().timers);
    return direct;
  };
  const guest = participant.owner === undefined ? await joinOwner(participant, settings) : undefined;
  const ownerStatus = (): Promise<NodeStatus> => channel.call('status', [], {});
  const channel: SharedChannel = new SharedChannel(guest?.channel ?? own(participant.owner!), async () => {
    await channel.idle();
    // If the owner ends meanwhile, this process takes over and archives them itself.
    if (direct === undefined && channel.hasWritten) await backup?.awaitOwner(ownerStatus);
    isClosing = true;
    await participant.stopTakeover();
    await guest?.channel.close();
    await direct?.close();
    // A `kvorum backup start` that holds the archive's lease reads the last writes as a guest.
    if (!(await backup?.standsBy())) await participant.owner?.stopServing();
    await backup?.stop();
    await participant.close();
  });
  if (guest !== undefined) {
    const promote = async (owner: Owner): Promise<void> => {
      // The handshake shows that the directory still holds the history that this store has seen.
      await welcomeOfOwner(guest.client, path);
      if (!isClosing) channel.switchTo(own(owner));
    };
    participant.onOwned = (owner) => {
      promote(owner).catch((error: unknown) => {
        if (!isClosing) logger.error(`cannot use ${path} after taking it over`, { error });
      });
    };
    if (participant.owner !== undefined) participant.onOwned(participant.owner);
    if (backup !== undefined) {
      const check = (): Promise<void> => backup.checkOwner(ownerStatus);
      await check().catch(async (error: unknown) => {
        // After a takeover, this process runs the backup itself.
        if (participant.owner !== undefined) return;
        await channel.close();
        throw error;
      });
      participant.onServed = () => {
        guest.client.endpoints.redial();
        check().catch((error: unknown) => {
          if (!isClosing && participant.owner === undefined)
            logger.warn(`backup: ${messageOf(error)}`, weighty('KVORUM_BACKUP'));
        });
      };
    }
  }
  const isBusy = (): boolean => participant.owner?.node.expiryBacklog !== undefined;
  const { settle: settleOwner, leave } = atExit(() => participant.owner, backup);
  const settle = async (isFirst: boolean): Promise<void> => {
    if (isFirst) await guest?.channel.endSession?.();
    await settleOwner();
  };
  return storeView(settings, { channel, isBusy, settle, leave });
}

/** @throws KvError UNAVAILABLE if the owner does not answer */
async function joinOwner(
  participant: Participant,
  { config, path }: OpenSettings,
): Promise<{ readonly client: ClusterClient; readonly channel: Channel }> {
  const ports = realPorts();
  const timeoutMs = config.node.requestTimeoutMs;
  const client = new ClusterClient({
    ...participant.transport,
    history: config.node,
    ports,
    background: unrefPorts(),
    timeoutMs,
  });
  participant.onServed = () => client.endpoints.redial();
  try {
    const { clusterId, limits } = await welcomeOfOwner(client, path);
    participant.joined(clusterId);
    // A later owner may have this process's settings.
    const maxSessionResults = Math.min(limits.maxSessionResults, config.limits.maxSessionResults);
    return { client, channel: withSessions(new TcpChannel(client), { ports, maxSessionResults, timeoutMs }) };
  } catch (error) {
    client.close();
    await participant.close();
    throw error;
  }
}

/** Waits for as long as an owner is starting. @throws KvError as `firstWelcome` */
async function welcomeOfOwner(
  client: ClusterClient,
  path: string,
): ReturnType<ClusterClient['firstWelcome']> {
  for (;;) {
    const heartbeatMs = lastHeartbeatMs(path);
    try {
      return await client.firstWelcome(realPorts().clock.monotonicMs() + OPEN_NO_PROGRESS_MS);
    } catch (error) {
      if (lastHeartbeatMs(path) === heartbeatMs) throw error;
    }
  }
}

/** Refuses in a guest, too, what would fail only when it takes over. */
async function refuseUnshareable({ options, path, config }: OpenSettings): Promise<void> {
  if (options.memory)
    throw new KvError(
      'INVALID_ARGUMENT',
      'an in-memory store cannot be shared: use a path, or omit `shared`',
    );
  if (options.readers)
    throw new KvError(
      'INVALID_ARGUMENT',
      '`readers` cannot be combined with `shared`: omit it, and open the shared store in each worker thread',
    );
  const { durability, tree } = config.storage;
  if (durability === 'relaxed')
    throw new KvError(
      'CONFIG_INVALID',
      'storage.durability is "relaxed", allowed with `shared`: fsync, os. A killed owner would lose writes that other processes have seen',
    );
  const created = (await identityIn(path))?.tree ?? tree;
  if (created === 'rocksdb' && tree !== 'rocksdb')
    throw new KvError(
      'CONFIG_INVALID',
      `storage.tree is "${tree}", but ${path} was created with "${created}"`,
    );
}
