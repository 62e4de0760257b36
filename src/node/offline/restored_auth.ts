/**
 * Makes the auth tokens of a restored cluster differ from those of its source. A snapshot contains the secret
 * that signs tokens, so a token from a test clone would otherwise be valid in production too.
 *
 * `withNewTokenSecret` derives a new secret, and raises each user's generation. A token names its user's
 * generation, and is valid only while that number matches.
 *
 * Invariants:
 * - Neither cluster accepts a simple token of the other, and the new secret does not reveal the old one.
 * - The users' generations move far from the source's, so the same holds for the JWTs that nodes issue, even
 *   if both clusters have the same keys.
 * - The result depends only on the arguments, so that initial members agree without communicating.
 */
import { createHmac } from 'node:crypto';
import type { KvState } from '../../kv/state_machine.ts';

/**
 * The least amount by which a restore raises each user's generation, a number that a token must match to be
 * valid. It exceeds the number of new users and password changes that the source cluster will ever see, so
 * the two clusters never share a generation. A token has space for millions of such raises.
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
  // `auth.secret` also signs tokens. The bytes that a token signs never begin with a letter, and `purpose`
  // does, so no value derived here equals a token's signature.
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
