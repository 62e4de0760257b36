/**
 * The probes `/livez`, `/readyz` and `/startupz` for liveness, readiness and startup
 * (docs/operations/monitoring.md), in the format of Kubernetes' own health endpoints.
 *
 * Invariants:
 * - `/livez` fails only if a restart helps. It passes during quorum loss, a full or stalled disk, a repair or
 *   a slow start, which a restart would only prolong.
 * - With authentication enabled, an error shows only as its code, because its message may name files and
 *   keys.
 */

import { messageOf, outcomeCode } from '../../foundation/errors.ts';
import { storedKey } from '../../kv/model/keyspace.ts';
import { conditionOf } from '../../service/condition.ts';
import { INTERNAL_IDENTITY } from '../../service/identity.ts';
import type { Service } from '../../service/service.ts';
import { snapshotNotes } from '../../service/snapshot_space.ts';
import { type NodeLifecycle, START_STEPS, type StartStep } from './node_lifecycle.ts';

export interface Page {
  readonly status: number;
  readonly type: string;
  readonly body: string;
}

/** Returns the reason for failure, or undefined if the check passes. */
type Check = (lifecycle: NodeLifecycle) => string | undefined | Promise<string | undefined>;
type Checks = Readonly<Record<string, Check>>;

const TEXT_TYPE = 'text/plain; charset=utf-8';
const NOT_OPEN = 'the data directory is not open yet';
const STEPS = Object.keys(START_STEPS) as StartStep[];

const requireService =
  (check: (service: Service) => ReturnType<Check>): Check =>
  ({ service }) =>
    service === undefined ? NOT_OPEN : check(service);

const hidesMessages = (service: Service | undefined): boolean => service?.auth.isEnforced() !== false;

const describeError = (service: Service | undefined, error: unknown): string =>
  hidesMessages(service) ? outcomeCode(error, undefined) : messageOf(error);

const serializableRead = requireService((service) => readFailure(service, 'eventual'));

const PROBES: Readonly<Record<string, Checks>> = {
  livez: {
    node_failure: ({ failure, service }) => (hidesMessages(service) ? failure?.split(':')[0] : failure),
  },
  readyz: {
    startup: ({ step, service }) => (step === undefined ? undefined : describeStep(step, service)),
    shutdown: ({ isStopping }) => (isStopping ? 'the node is shutting down' : undefined),
    data_corruption: requireService(corruptionProblem),
    disk: requireService((service) => {
      const status = service.status();
      if (service.summary().blamesDisk !== true) return snapshotNotes([status])[0];
      return conditionOf(status).pace === 'slow'
        ? "the disk is much slower than the other nodes'"
        : 'the disk does not answer';
    }),
    serializable_read: serializableRead,
    linearizable_read: requireService((service) => readFailure(service, 'linearizable')),
    membership: (lifecycle) => lifecycle.membershipProblem(),
  },
  startupz: Object.fromEntries(STEPS.map((step) => [step, (lifecycle) => startFailure(lifecycle, step)])),
};

/** Checks that exist only under their own path, for etcd compatibility. The aggregate probe omits them. */
const STANDALONE_CHECKS: Readonly<Record<string, Checks>> = {
  livez: { serializable_read: serializableRead },
};

/** The checks that `/readyz` adds on a node that uses NATS. */
const NATS_CHECKS: Checks = { nats_name: ({ natsName }) => natsName?.problem };

/** Runs the probe for `path`. Returns undefined if it is not a probe path. */
export function probePage(
  lifecycle: NodeLifecycle,
  path: string,
  query: URLSearchParams,
): Promise<Page> | undefined {
  const [, name = '', one = '', ...more] = path.split('/');
  if (!Object.hasOwn(PROBES, name) || more.length > 0) return undefined;
  const checks = { ...PROBES[name], ...(name === 'readyz' && lifecycle.natsName && NATS_CHECKS) };
  if (one === '') return reportChecks(lifecycle, name, checks, query);
  const single = Object.entries({ ...checks, ...STANDALONE_CHECKS[name] }).filter(([check]) => check === one);
  return single.length === 0
    ? undefined
    : reportChecks(lifecycle, `${name}/${one}`, Object.fromEntries(single), query);
}

/** A start that waits for disk space does not end by itself, so the remedy replaces the step's message. */
function describeStep(step: StartStep, service: Service | undefined): string {
  return (service && snapshotNotes([service.status()])[0]) ?? START_STEPS[step];
}

function startFailure({ step, service }: NodeLifecycle, checkedStep: StartStep): string | undefined {
  if (step === undefined || STEPS.indexOf(checkedStep) < STEPS.indexOf(step)) return undefined;
  return checkedStep === step ? describeStep(step, service) : `waiting for startup step ${step}`;
}

/** Checks this node for corruption. An alarm for another node does not make this one unready. */
function corruptionProblem(service: Service): string | undefined {
  const status = service.status();
  const { id, alarms } = status;
  const { data } = conditionOf(status);
  if (data === 'repairing') return 'damaged files are being repaired from another node';
  if (data === 'damaged')
    return 'a data file is damaged, and this node has no peer to repair it from: run "kvorum check"';
  const hasOwnAlarm = alarms.some(
    ({ type, member }) => type === 'corrupt' && (member === id || member === 0),
  );
  return hasOwnAlarm ? 'alarm activated: CORRUPT' : undefined;
}

async function reportChecks(
  lifecycle: NodeLifecycle,
  name: string,
  checks: Checks,
  query: URLSearchParams,
): Promise<Page> {
  const excluded = query.getAll('exclude');
  const allowed = query.getAll('allowlist');
  const isExcluded = (check: string): boolean =>
    excluded.includes(check) || (allowed.length > 0 && !allowed.includes(check));
  const results = await Promise.all(
    Object.entries(checks).map(async ([check, run]) => {
      if (isExcluded(check)) return { line: `[+]${check} excluded: ok`, ok: true };
      const reason = await (async () => run(lifecycle))().catch((error) =>
        describeError(lifecycle.service, error),
      );
      return reason === undefined
        ? { line: `[+]${check} ok`, ok: true }
        : { line: `[-]${check} failed: ${reason}`, ok: false };
    }),
  );
  const lines = results.map(({ line }) => `${line}\n`).join('');
  if (!results.every(({ ok }) => ok))
    return { status: 503, type: TEXT_TYPE, body: `${lines}${name} check failed\n` };
  const body = query.has('verbose') ? `${lines}${name} check passed\n` : 'ok\n';
  return { status: 200, type: TEXT_TYPE, body };
}

const TIMEOUT_MS = 3_000;
/** The key that probes read. It need not exist. */
export const PROBED_KEY = storedKey(new TextEncoder().encode('health'));

type Level = 'eventual' | 'linearizable';

/** Probe reads in flight. Concurrent probes share one read, so their cost does not grow with their number. */
const inFlightReads = new WeakMap<Service, Map<Level, Promise<string | undefined>>>();

/** Performs a probe read. Resolves to the reason for failure, or undefined on success. */
export function readFailure(service: Service, level: Level): Promise<string | undefined> {
  const reads = inFlightReads.getOrInsertComputed(service, () => new Map());
  return reads.getOrInsertComputed(level, () => probeRead(service, level).finally(() => reads.delete(level)));
}

async function probeRead(service: Service, level: Level): Promise<string | undefined> {
  if (level === 'linearizable' && service.summary().leader === 0) return 'no leader';
  const call = { identity: INTERNAL_IDENTITY, timeoutMs: TIMEOUT_MS };
  try {
    await service.get({ key: PROBED_KEY, level, minRevision: 0, revision: 0 }, call);
    return undefined;
  } catch (error) {
    return `the read failed: ${describeError(service, error)}`;
  }
}
