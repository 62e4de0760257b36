/**
 * Turns `--certs-dir` into settings: TLS for clients and peers, and the keys for tokens and the audit log.
 * The revocation list needs no setting, because nodes look for it beside the authority.
 */

import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { KvError } from '../../foundation/errors.ts';
import type { Config } from '../../foundation/settings/config.ts';
import { isWildcard, parseAddress } from '../../foundation/streams/address.ts';
import { type Founders, withOwnId } from '../../server/founders.ts';
import { NodeDisk } from '../../storage/disk/node_disk.ts';
import { isForHost, kvorumNameOf } from '../certificates/certificate_files.ts';
import {
  authorityFiles,
  type FilePair,
  holderFiles,
  holdersIn,
  SHARED_NODE,
  signingFiles,
} from '../certificates/folder_layout.ts';
import { COMMAND_NAME } from '../command_name.ts';
import type { SettingsSource } from './effective_settings.ts';

/** What `kvorum serve` knows of its node apart from the settings. */
export interface NodeFacts {
  readonly data?: string;
  readonly founders?: Founders | undefined;
  readonly isJoining?: boolean;
}

/**
 * @param config The settings from all other sources, which override those returned.
 * @throws KvError
 */
export async function folderSettings(
  directory: string,
  config: Config,
  node: NodeFacts,
): Promise<SettingsSource> {
  const hasOwnFiles = config.tls.certFile !== undefined && config.peerTls.certFile !== undefined;
  const files = hasOwnFiles ? undefined : nodeFiles(directory, await placeOf(config, node));
  const trustedCaFile = authorityFiles(directory).certFile;
  const cluster = kvorumNameOf(config.peerTls.certFile ?? files!.certFile)?.cluster;
  const [token, audit] = [signingFiles(directory, 'token'), signingFiles(directory, 'audit')];
  const publicKey = existsSync(token.certFile) ? `,pub-key=${token.certFile}` : '';
  const settings = {
    tls: { ...files, trustedCaFile },
    peerTls: { ...files, trustedCaFile, ...(cluster !== undefined && { cluster }) },
    // A folder may lack either key.
    ...(existsSync(token.keyFile) && {
      auth: { token: `jwt,priv-key=${token.keyFile}${publicKey},sign-method=ES256` },
    }),
    ...(existsSync(audit.keyFile) && {
      audit: { signKeyFile: audit.keyFile, ...(node.data && { directory: join(node.data, 'audit') }) },
    }),
  };
  return { settings, locationOf: () => '--certs-dir' };
}

interface Place {
  /** Undefined for a node that is about to join. */
  readonly id: number | undefined;
  /** The host that clients dial. Undefined if the node listens on all addresses and advertises none. */
  readonly host: string | undefined;
}

async function placeOf({ server }: Config, { data, founders, isJoining }: NodeFacts): Promise<Place> {
  const firstId =
    founders === undefined ? 1 : withOwnId(founders, server.peerAdvertise ?? server.peerListen)?.id;
  const id = (await storedId(data)) ?? (isJoining === true ? undefined : firstId);
  const listed = founders?.members.find((member) => member.id === id);
  const address = server.clientAdvertise ?? listed?.clientAddress ?? server.clientListen;
  return { id, host: isWildcard(address) ? undefined : parseAddress(address).host };
}

async function storedId(data: string | undefined): Promise<number | undefined> {
  if (data === undefined || !existsSync(join(data, 'node.json'))) return undefined;
  const { readIdentity } = await import('../../node/directory/identity.ts');
  return (await readIdentity(new NodeDisk(), data))?.nodeId;
}

/** @throws KvError CONFIG_INVALID if no certificate fits, or several fit equally badly */
function nodeFiles(directory: string, { id, host }: Place): FilePair {
  const shared = holderFiles(directory, 'node', SHARED_NODE).certFile;
  const all = holdersIn(directory, 'node')
    .map((files) => ({ files, id: kvorumNameOf(files.certFile)?.id }))
    .filter((one) => id === undefined || one.id === undefined || one.id === id);
  const forHost = all.filter(({ files }) => host !== undefined && isForHost(files.certFile, host));
  const candidates = forHost.length > 0 ? forHost : all;
  const own = candidates.filter(({ files }) => files.certFile !== shared);
  const best =
    [
      own.filter((one) => one.id === id),
      own.filter((one) => one.id === undefined),
      candidates.filter(({ files }) => files.certFile === shared),
    ].find(({ length }) => length > 0) ?? own;
  if (best.length === 1 || (forHost.length > 0 && best[0]!.id === undefined)) return best[0]!.files;
  const node = id === undefined ? 'this node' : `node ${id}`;
  const issue = `${COMMAND_NAME} certs node --dir ${directory}${id === undefined ? '' : ` --id ${id}`} --host ${host ?? 'HOST'}`;
  throw new KvError(
    'CONFIG_INVALID',
    best.length === 0
      ? `${directory} has no certificate and key for ${node}: create them with \`${issue}\``
      : `${directory} has ${best.length} certificates that could belong to ${node}: remove the others, or specify its host with --advertise`,
  );
}
