/**
 * Queries each member's release and supported feature level (features.ts). Remembers the last response of
 * members that are unreachable. The format follows status_queries.ts:
 *
 *     question := { "upgrade": {} }
 *     answer   := { "upgrade": { "release", "level", "firstLevel" } }
 *
 * Release 0.1.0 responds with its plain status, which has a `version` but no level. That counts as level 0.
 */
import * as z from 'zod';
import { messageOf } from '../../foundation/errors.ts';
import type { NodeId, RaftCore } from '../../raft/types.ts';
import { decodeJson, encodeJson, PEER_STATUS } from '../../wire/peer_codec.ts';
import type { PeerRpc } from '../peers/peer_rpc.ts';

const TIMEOUT_MS = 1_000;
const MAX_RELEASE_LENGTH = 64;

const level = z.number().int().min(0);
const release = z.string().max(MAX_RELEASE_LENGTH);
const responseSchema = z.object({
  version: release.optional(),
  upgrade: z.object({ release, level, firstLevel: level }).optional(),
});

/** The release information that a node reports about itself. */
export interface ReleaseInfo {
  readonly release: string;
  /** The highest feature level that the release supports. */
  readonly level: number;
  /**
   * The level of the release that created the node's data directory. Lower than `level` if the node was
   * upgraded.
   */
  readonly firstLevel: number;
}

export interface MemberRelease {
  readonly id: NodeId;
  readonly peerAddress: string;
  /** Undefined if the member has not responded since this node started. */
  readonly releaseInfo: ReleaseInfo | undefined;
  /** The error message of this query, or empty if the member responded. */
  readonly problem: string;
}

export interface MemberReleasesOptions {
  readonly own: ReleaseInfo;
  readonly raft: RaftCore;
  readonly rpc: PeerRpc;
}

export class MemberReleases {
  readonly #options: MemberReleasesOptions;
  readonly #lastKnown = new Map<NodeId, ReleaseInfo>();

  constructor(options: MemberReleasesOptions) {
    this.#options = options;
  }

  /** Queries every member, including learners. */
  queryAll(): Promise<MemberRelease[]> {
    const { raft, own } = this.#options;
    const { members } = raft.status().configuration;
    for (const id of this.#lastKnown.keys())
      if (!members.some((member) => member.id === id)) this.#lastKnown.delete(id);
    return Promise.all(
      members.map(async ({ id, peerAddress }): Promise<MemberRelease> => {
        if (id === raft.id) return { id, peerAddress, releaseInfo: own, problem: '' };
        try {
          return { id, peerAddress, releaseInfo: await this.query(id), problem: '' };
        } catch (error) {
          return {
            id,
            peerAddress,
            releaseInfo: this.#lastKnown.get(id),
            problem: messageOf(error),
          };
        }
      }),
    );
  }

  /** @throws KvError UNAVAILABLE, TIMEOUT, PROTOCOL */
  async query(peer: NodeId): Promise<ReleaseInfo> {
    const body = await this.#options.rpc.call(peer, PEER_STATUS, encodeJson({ upgrade: {} }), TIMEOUT_MS);
    const { version = '0.1.0', upgrade } = responseSchema.parse(decodeJson(body));
    const releaseInfo = upgrade ?? { release: version, level: 0, firstLevel: 0 };
    this.#lastKnown.set(peer, releaseInfo);
    return releaseInfo;
  }
}
