/** Checks that a node can serve reads. Most probes rely on this check. */
import { messageOf } from '../../foundation/errors.ts';
import { storedKey } from '../../kv/model/keyspace.ts';
import { INTERNAL_IDENTITY } from '../../service/identity.ts';
import type { Service } from '../../service/service.ts';

const TIMEOUT_MS = 3_000;
/** The key that probes read. It need not exist. */
export const PROBED_KEY = storedKey(new TextEncoder().encode('health'));

type Level = 'eventual' | 'linearizable';

/** Probe reads in flight. Concurrent probes share one read, so their cost does not grow with their number. */
const inFlightReads = new WeakMap<Service, Map<Level, Promise<string | undefined>>>();

/** Performs a probe read. Resolves to the reason for failure, or undefined on success. */
export function readFailure(service: Service, level: Level): Promise<string | undefined> {
  const reads = inFlightReads.get(service) ?? new Map<Level, Promise<string | undefined>>();
  inFlightReads.set(service, reads);
  const shared = reads.get(level);
  if (shared !== undefined) return shared;
  const reading = probeRead(service, level).finally(() => reads.delete(level));
  reads.set(level, reading);
  return reading;
}

async function probeRead(service: Service, level: Level): Promise<string | undefined> {
  if (level === 'linearizable' && service.summary().leader === 0) return 'no leader';
  const call = { identity: INTERNAL_IDENTITY, timeoutMs: TIMEOUT_MS };
  try {
    await service.get({ key: PROBED_KEY, level, minRevision: 0, revision: 0 }, call);
    return undefined;
  } catch (error) {
    return `the read failed: ${messageOf(error)}`;
  }
}
