/**
 * Which release each member runs, and what it knows (features.ts): asked of the members, and remembered of those that are away.
 *
 *     question := { "upgrade": {} }          answer := { "upgrade": { "release", "level", "firstLevel" } }          as status_questions.ts has it
 *
 * Release 0.1.0 answers with its status: its `version`, and no level, which is level 0.
 */
import * as z from 'zod';
import { messageOf } from '../../errors.ts';
import type { NodeId, RaftCore } from '../../raft/types.ts';
import { decodeJson, encodeJson, PEER_STATUS } from '../../wire/peer_codec.ts';
import type { PeerRpc } from '../peers/peer_rpc.ts';

const TIMEOUT_MS = 1_000;
const MAX_RELEASE_LENGTH = 64;

const level = z.number().int().min(0);
const release = z.string().max(MAX_RELEASE_LENGTH);
const answerSchema = z.object({
  version: release.optional(),
  upgrade: z.object({ release, level, firstLevel: level }).optional(),
});

/** What a node says of itself. */
export interface ReleaseFacts {
  readonly release: string;
  /** What the release knows. */
  readonly level: number;
  /** What the release knew that made the node's data directory. Below `level`: the node was upgraded. */
  readonly firstLevel: number;
}

export interface MemberRelease {
  readonly id: NodeId;
  readonly peerAddress: string;
  /** undefined: never heard of since this node's start. */
  readonly facts: ReleaseFacts | undefined;
  /** Why it did not answer this time; empty: it did. */
  readonly problem: string;
}

export interface MemberReleasesOptions {
  readonly own: ReleaseFacts;
  readonly raft: RaftCore;
  readonly rpc: PeerRpc;
}

export class MemberReleases {
  readonly #options: MemberReleasesOptions;
  readonly #known = new Map<NodeId, ReleaseFacts>();

  constructor(options: MemberReleasesOptions) {
    this.#options = options;
  }

  /** Asks every member, learners too. */
  all(): Promise<MemberRelease[]> {
    const { raft, own } = this.#options;
    const { members } = raft.status().configuration;
    for (const id of this.#known.keys())
      if (!members.some((member) => member.id === id)) this.#known.delete(id);
    return Promise.all(
      members.map(async ({ id, peerAddress }): Promise<MemberRelease> => {
        if (id === raft.id) return { id, peerAddress, facts: own, problem: '' };
        try {
          return { id, peerAddress, facts: await this.ask(id), problem: '' };
        } catch (error) {
          return {
            id,
            peerAddress,
            facts: this.#known.get(id),
            problem: messageOf(error),
          };
        }
      }),
    );
  }

  /** @throws KvError UNAVAILABLE, TIMEOUT, PROTOCOL */
  async ask(peer: NodeId): Promise<ReleaseFacts> {
    const body = await this.#options.rpc.call(peer, PEER_STATUS, encodeJson({ upgrade: {} }), TIMEOUT_MS);
    const { version = '0.1.0', upgrade } = answerSchema.parse(decodeJson(body));
    const facts = upgrade ?? { release: version, level: 0, firstLevel: 0 };
    this.#known.set(peer, facts);
    return facts;
  }
}
