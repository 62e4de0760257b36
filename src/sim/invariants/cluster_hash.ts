/**
 * At the end of a run, uses the public hash API to check that all members hold the same keys at one revision.
 */
import { KvError } from '../../foundation/errors.ts';
import type { ClusterHash } from '../../wire/messages/maintenance_messages.ts';
import type { World } from '../world.ts';
import type { Report } from './violation.ts';

const TRIES = 20;
const PAUSE_MS = 250;

/**
 * Checks that every member responds within `TRIES` attempts and that all hashes are equal.
 * REQUIRES: all faults are healed.
 */
export async function compareHashes(world: World, report: Report): Promise<void> {
  let lastProblem = 'nobody answered';
  for (let tries = 0; tries < TRIES; tries++) {
    const response = await fetchHashes(world);
    if (response instanceof KvError) lastProblem = `${response.code} ${response.message}`;
    else {
      const { revision, members, differing } = response;
      if (differing.length > 0) {
        const list = members.map(({ id, hash }) => `node ${id}: ${hash?.hash ?? 'none'}`).join(', ');
        report('cluster hash', undefined, `members differ at revision ${revision}: ${list}`, {
          revision,
          differing,
        });
        return;
      }
      // A learner whose add request lost its response has no machine.
      const silent = members.filter(({ id, hash }) => hash === undefined && world.nodes.has(id));
      if (silent.length === 0) return;
      lastProblem = silent.map(({ id, problem }) => `node ${id}: ${problem}`).join(', ');
    }
    await world.sleep(PAUSE_MS);
  }
  report('cluster hash', undefined, `no hash of every member in ${TRIES} tries: ${lastProblem}`);
}

async function fetchHashes(world: World): Promise<ClusterHash | KvError> {
  try {
    return await world.admin().maintenance.hash({ timeoutMs: 5_000 });
  } catch (error) {
    if (error instanceof KvError) return error;
    throw error;
  }
}
