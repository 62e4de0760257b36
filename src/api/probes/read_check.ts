/** Whether a node answers reads: the question behind most probes. */
import { messageOf } from '../../errors.ts';
import { storedKey } from '../../kv/model/keyspace.ts';
import { THE_CLUSTER } from '../../security/identity.ts';
import type { Service } from '../../service/service.ts';

const TIMEOUT_MS = 3_000;
/** What probes read; there need not be such a key. */
export const PROBED_KEY = storedKey(new TextEncoder().encode('health'));

type Level = 'eventual' | 'linearizable';

/** Reads under way: whoever asks meanwhile gets the same answer, so that probes cost the same however many ask. */
const underWay = new WeakMap<Service, Map<Level, Promise<string | undefined>>>();

/** undefined: the node answers; else why not. */
export function readFailure(service: Service, level: Level): Promise<string | undefined> {
  const reads = underWay.get(service) ?? new Map<Level, Promise<string | undefined>>();
  underWay.set(service, reads);
  const shared = reads.get(level);
  if (shared !== undefined) return shared;
  const reading = read(service, level).finally(() => reads.delete(level));
  reads.set(level, reading);
  return reading;
}

async function read(service: Service, level: Level): Promise<string | undefined> {
  if (level === 'linearizable' && service.summary().leader === 0) return 'no leader';
  const call = { identity: THE_CLUSTER, timeoutMs: TIMEOUT_MS };
  try {
    await service.get({ key: PROBED_KEY, level, minRevision: 0, revision: 0 }, call);
    return undefined;
  } catch (error) {
    return `the read failed: ${messageOf(error)}`;
  }
}
