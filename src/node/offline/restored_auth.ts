/**
 * Makes the auth tokens of a restored cluster differ from those of its source. A snapshot contains the hash
 * of the secret that signs tokens, or from a release before 0.10.0 the secret itself. Neither may sign tokens
 * for the restored cluster.
 *
 * `withNewTokenSecret` derives a new secret, and raises each user's generation. A token names its user's
 * generation, and is valid only while that number matches.
 *
 * Several members derive that secret from the snapshot alone, as any holder of the snapshot can. So each
 * member's log begins with a rotation to a random secret of its own (`firstRotation`), as if the members had
 * led one after another and committed nothing. The first leader commits its rotation before any other entry,
 * and Raft discards those of the others.
 *
 * Invariants:
 * - Neither cluster accepts a token that the other has signed with its secret (a "simple" token). The new
 *   secret does not reveal the old one.
 * - Neither cluster accepts a JWT that the other's nodes have issued, even if both have the same signing
 *   keys, because the users' generations move far from the source's.
 * - The restored state depends only on the arguments, so that initial members agree without communicating.
 */
import { createHmac } from 'node:crypto';
import type { Random } from '../../foundation/ports.ts';
import { SECRET_BYTES } from '../../kv/model/auth_types.ts';
import type { KvState } from '../../kv/state_machine.ts';
import { ENTRY_COMMAND, type Entry, type Member } from '../../raft/types.ts';
import { asCluster } from '../../wire/commands/as_user.ts';
import { encodeCommand } from '../../wire/commands/command_codec.ts';
import { EntryBuilder } from '../../wire/commands/entry_codec.ts';

/**
 * Each user has a generation number, and a token is valid only while it names that number. A restore raises
 * every generation by at least this amount, so that the source cluster's tokens are invalid in the restored
 * one. The source raises its generations too, for each new user and password change, but never by this much.
 * A token's field for the generation has space for millions of restores.
 */
const MIN_GENERATION_STEP = 2 ** 24;

/**
 * Returns the state with a new secret for signing tokens, so that the source cluster's tokens are not valid
 * in the restored one.
 * @param drawSeed Called only if the state has a secret.
 */
export function withNewTokenSecret(state: KvState, drawSeed: () => Uint8Array): KvState {
  const { auth } = state;
  if (auth === undefined || auth.secret.length === 0) return state;
  const seed = drawSeed();
  // Derive the new values with an HMAC under the old secret, which also signs tokens. A derived value must
  // never equal a token's signature. It cannot, because its input begins with a letter (of `purpose`), and
  // the signed bytes of a token never do.
  const derive = (purpose: string): Buffer =>
    createHmac('sha256', auth.secret).update(purpose).update(seed).digest();
  const step = MIN_GENERATION_STEP + derive('generation').readUIntBE(0, 3);
  return {
    ...state,
    auth: {
      ...auth,
      secret: derive('secret'),
      lastGeneration: auth.lastGeneration + step,
      users: auth.users.map((user) => ({ ...user, generation: user.generation + step })),
    },
  };
}

interface RestoredMember {
  readonly ports: { readonly random: Random };
  readonly nodeId: number;
  readonly members: readonly Member[];
}

/**
 * Returns the uncommitted entries that follow the restored state at `index` and `term`, and the member's
 * current term. Each member's entry has a term of its own, because an index and a term identify an entry. The
 * current term is the last of these, so that no leader uses one again.
 */
export function firstRotation(
  { ports, nodeId, members }: RestoredMember,
  { auth, timeMs }: Pick<KvState, 'auth' | 'timeMs'>,
  { index, term }: Pick<Entry, 'index' | 'term'>,
): { readonly currentTerm: number; readonly entries: Entry[] } {
  // Enabling authentication draws a new secret anyway.
  if (members.length === 1 || auth?.enabled !== true) return { currentTerm: term, entries: [] };
  const change = { type: 'rotate', secret: ports.random.bytes(SECRET_BYTES) } as const;
  const builder = new EntryBuilder();
  builder.add(encodeCommand(asCluster({ type: 'authChange', change })));
  const rank = members.filter(({ id }) => id <= nodeId).length;
  return {
    currentTerm: term + members.length,
    entries: [{ index: index + 1, term: term + rank, kind: ENTRY_COMMAND, data: builder.finish(timeMs) }],
  };
}
