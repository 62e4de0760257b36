/**
 * Separates the tokens of a restored cluster from those of its source.
 *
 * Invariants:
 * - Neither cluster accepts a simple token of the other, and the new secret does not reveal the old one.
 * - The users' generations move far from the source's, so the same holds for the JWTs that nodes issue, even
 *   if both clusters have the same keys.
 * - The result depends only on the arguments, so that initial members agree without communicating.
 */
import { createHmac } from 'node:crypto';
import type { KvState } from '../../kv/state_machine.ts';

/** More users and password changes than the source will see. A token has room for millions of such steps. */
const MIN_GENERATION_STEP = 2 ** 24;

/** @param drawSeed Called only if the state has a secret. */
export function withNewTokenSecret(state: KvState, drawSeed: () => Uint8Array): KvState {
  const { auth } = state;
  if (auth === undefined || auth.secret.length === 0) return state;
  const seed = drawSeed();
  // No token's claims begin with a letter, so neither value is ever a token's signature.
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
