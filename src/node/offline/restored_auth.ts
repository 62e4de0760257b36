/**
 * Makes the auth tokens of a restored cluster differ from those of its source. A snapshot contains the secret
 * that signs tokens, so a token from a test clone would otherwise be valid in production too.
 *
 * `withNewTokenSecret` derives a new secret, and raises each user's generation. A token names its user's
 * generation, and is valid only while that number matches.
 *
 * Invariants:
 * - Neither cluster accepts a token that the other has signed with its secret (a "simple" token). The new
 *   secret does not reveal the old one.
 * - Neither cluster accepts a JWT that the other's nodes have issued, even if both have the same signing
 *   keys, because the users' generations move far from the source's.
 * - The result depends only on the arguments, so that initial members agree without communicating.
 */
import { createHmac } from 'node:crypto';
import type { KvState } from '../../kv/state_machine.ts';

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
