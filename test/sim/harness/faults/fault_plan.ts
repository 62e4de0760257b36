/**
 * The fault plan of a simulation run. It is plain data, so it can be printed, saved as a test, edited by hand
 * and shrunk.
 *
 *     plan := { version: 1, steps: [{ id, atMs, kind, durationMs, ...kind-specific fields }] }
 *
 * A step starts at `atMs` of virtual time and ends after `durationMs`. Steps are independent, so the shrinker
 * can drop any of them. A step that cannot run, because its node is already down or the damage budget is
 * exhausted, is skipped and noted in the trace.
 *
 * A step targets a node by id, or by its role when the step starts. Faults on the leader find more bugs.
 */
import * as z from 'zod';
import { KvError } from '../../../../src/foundation/errors.ts';
import { type ConfigInput, parseConfig } from '../../../../src/foundation/settings/config.ts';
import { simConfig } from '../../../../src/sim/machines/sim_config.ts';
import type { LOSS_RULES } from '../../../../src/storage/disk/memory_disk_nodes.ts';

const MAX_STEPS = 10_000;
const MAX_MS = 24 * 3_600_000;

const ms = z.number().min(0).max(MAX_MS);
const fraction = z.number().min(0).max(1);
const range = z.tuple([ms, ms]);
const target = z.union([z.number().int().min(1), z.literal('leader'), z.literal('follower')]);
const loss = z.enum(['all', 'none', 'random', 'torn1', 'torn512'] satisfies typeof LOSS_RULES);
/** Which part of a node's directory is damaged. */
const area = z.enum(['log', 'tree', 'snapshots', 'identity']);
const common = {
  /** Unique within the plan, and stable across shrinking. */
  id: z.number().int().min(0),
  atMs: ms,
  durationMs: ms,
};
const node = { ...common, node: target };
/** Overrides for the run's settings. */
const settings = z.custom<ConfigInput>(isSimConfig, 'invalid node settings');

const stepSchema = z.discriminatedUnion('kind', [
  // Faults on links between nodes.
  z.strictObject({ kind: z.literal('partition'), ...common, minority: z.array(target).min(1).max(100) }),
  z.strictObject({ kind: z.literal('oneWay'), ...node, direction: z.enum(['in', 'out']) }),
  z.strictObject({ kind: z.literal('bridge'), ...node }),
  // Isolates each leader in turn, and reconnects it when its successor is isolated. Uncommitted entries pile
  // up on all nodes (Raft paper, figure 8).
  z.strictObject({
    kind: z.literal('leaderChurn'),
    ...common,
    cutMs: z.number().min(1).max(MAX_MS),
    gapMs: z.number().min(0).max(MAX_MS),
  }),
  z.strictObject({ kind: z.literal('cutLink'), ...node, to: target }),
  z.strictObject({ kind: z.literal('drop'), ...node, rate: fraction }),
  z.strictObject({ kind: z.literal('duplicate'), ...node, rate: fraction }),
  z.strictObject({ kind: z.literal('reorder'), ...node, rate: fraction }),
  z.strictObject({ kind: z.literal('delay'), ...node, delayMs: range }),
  z.strictObject({ kind: z.literal('hold'), ...node }),
  // Faults on client connections.
  z.strictObject({ kind: z.literal('clientSilence'), ...node }),
  z.strictObject({ kind: z.literal('clientReset'), ...node }),
  z.strictObject({ kind: z.literal('clientRefused'), ...node }),
  z.strictObject({ kind: z.literal('clientDelay'), ...node, delayMs: range }),
  // Node faults. `durationMs` is the node's downtime.
  z.strictObject({ kind: z.literal('crash'), ...node, loss }),
  z.strictObject({ kind: z.literal('crashAll'), ...common, loss }),
  z.strictObject({
    kind: z.literal('powerCutAt'),
    ...node,
    operations: z.number().int().min(1).max(1e6),
    loss,
  }),
  // Cuts the power right after a node grants a vote ('vote') or acknowledges entries ('holds').
  z.strictObject({
    kind: z.literal('powerCutAfter'),
    ...node,
    promise: z.enum(['vote', 'holds']),
    nth: z.number().int().min(1).max(1e6),
    loss,
  }),
  z.strictObject({ kind: z.literal('stop'), ...node }),
  z.strictObject({ kind: z.literal('pause'), ...node }),
  z.strictObject({ kind: z.literal('clockJump'), ...node, offsetMs: z.number().min(-MAX_MS).max(MAX_MS) }),
  z.strictObject({ kind: z.literal('clockDrift'), ...node, rate: z.number().min(0.5).max(2) }),
  // Disk I/O errors. The node stops, and restarts after `durationMs` from the surviving data.
  z.strictObject({ kind: z.literal('writeError'), ...node, nth: z.number().int().min(1).max(1e6), loss }),
  z.strictObject({ kind: z.literal('syncError'), ...node, nth: z.number().int().min(1).max(1e6), loss }),
  z.strictObject({ kind: z.literal('readError'), ...node, nth: z.number().int().min(1).max(1e6), loss }),
  // Full or slow disks.
  z.strictObject({
    kind: z.literal('noSpace'),
    ...node,
    freeBytes: z.number().int().min(0).max(1e12),
    /** If set, this share of the largest tree is free as well, and the free space stays level. */
    treeShare: fraction.optional(),
  }),
  // Another program fills the disk just before disk operation number `operations` (0 means immediately). It
  // frees `backBytes` halfway through the step and the rest at the end.
  z.strictObject({
    kind: z.literal('spaceTaken'),
    ...node,
    operations: z.number().int().min(0).max(1e6),
    leftBytes: z.number().int().min(0).max(1e12),
    /** If true, overwrites need free space too, as on btrfs and ZFS. */
    copyOnWrite: z.boolean(),
    backBytes: z.number().int().min(0).max(1e12),
  }),
  z.strictObject({ kind: z.literal('shortWrites'), ...node, bytes: z.number().int().min(1).max(1e9) }),
  z.strictObject({ kind: z.literal('slowDisk'), ...node, delayMs: range }),
  z.strictObject({ kind: z.literal('stuckDisk'), ...node }),
  // Silent corruption, limited by the damage budget (damage_budget.ts). `place` is the offset as a fraction
  // of the file size.
  z.strictObject({
    kind: z.literal('bitRot'),
    ...node,
    area,
    file: fraction,
    place: fraction,
    mask: z.number().int().min(1).max(255),
    /** If set, an operator compares the members' hashes this long after the step, which reads every table. */
    hashAfterMs: ms.optional(),
  }),
  z.strictObject({
    kind: z.literal('misdirectedWrite'),
    ...node,
    area,
    file: fraction,
    from: fraction,
    place: fraction,
    bytes: z.number().int().min(1).max(1e6),
  }),
  z.strictObject({ kind: z.literal('truncation'), ...node, area, file: fraction, place: fraction }),
  z.strictObject({ kind: z.literal('lostFile'), ...node, area, file: fraction }),
  z.strictObject({ kind: z.literal('lostTree'), ...node }),
  // Deletes or truncates the newest log segment after a clean shutdown, so the loss cannot pass for a torn
  // write.
  z.strictObject({ kind: z.literal('lostLogEnd'), ...node, whole: z.boolean(), place: fraction }),
  // Restarts the node with its usual command on an empty disk, or on a copy of its disk that is `ageMs` old
  // and predates its last start.
  z.strictObject({ kind: z.literal('emptyDisk'), ...node }),
  z.strictObject({ kind: z.literal('oldCopy'), ...node, ageMs: ms }),
  // Restarts the node with different settings, which stay in effect after the step.
  z.strictObject({ kind: z.literal('newSettings'), ...node, settings }),
  // Membership and leadership changes, concurrent with the other faults.
  z.strictObject({ kind: z.literal('addMember'), ...common }),
  z.strictObject({ kind: z.literal('removeMember'), ...node }),
  z.strictObject({ kind: z.literal('moveLeader'), ...common }),
  // Message broker faults, for runs in which peers communicate through a broker.
  z.strictObject({ kind: z.literal('brokerCut'), ...node }),
  z.strictObject({ kind: z.literal('brokerSlow'), ...node, delayMs: range }),
  z.strictObject({ kind: z.literal('brokerReset'), ...node }),
  z.strictObject({ kind: z.literal('brokerRestart'), ...common }),
]);

const planSchema = z
  .strictObject({ version: z.literal(1), steps: z.array(stepSchema).max(MAX_STEPS) })
  .refine(({ steps }) => new Set(steps.map(({ id }) => id)).size === steps.length, 'duplicate step id');

/** One fault of a `FaultPlan`: its `kind` and `id`, and its `atMs` and `durationMs` in virtual time. */
export type FaultStep = z.infer<typeof stepSchema>;
/** The name of a kind of fault, such as `partition`. `FAULT_KINDS` lists them all. */
export type FaultKind = FaultStep['kind'];
export type NodeTarget = z.infer<typeof target>;
export type DamageArea = z.infer<typeof area>;
/** The faults of a run as plain JSON, as `runSeed` and `Hazards.start` take them. */
export type FaultPlan = z.infer<typeof planSchema>;

/** All fault kinds, in schema order. */
export const FAULT_KINDS: readonly FaultKind[] = stepSchema.options.map(({ shape }) => shape.kind.value);

/** The empty fault plan. */
export const NO_FAULTS: FaultPlan = { version: 1, steps: [] };

/**
 * Parses and validates a fault plan from untrusted JSON.
 * @throws KvError INVALID_ARGUMENT, with a description of the problem
 */
export function parseFaultPlan(text: string): FaultPlan {
  let document: unknown;
  try {
    document = JSON.parse(text);
  } catch (cause) {
    throw new KvError('INVALID_ARGUMENT', 'the fault plan is not valid JSON', { cause });
  }
  const result = planSchema.safeParse(document);
  if (result.success) return result.data;
  throw new KvError('INVALID_ARGUMENT', `invalid fault plan: ${z.prettifyError(result.error)}`);
}

/** Formats a plan as JSON with one step per line. */
export function formatFaultPlan(plan: FaultPlan): string {
  const steps = plan.steps.map((step) => `  ${JSON.stringify(step)}`);
  return steps.length === 0
    ? '{"version":1,"steps":[]}\n'
    : `{"version":1,"steps":[\n${steps.join(',\n')}\n]}\n`;
}

/** Returns a short description of a step, for timelines. */
export function describeStep(step: FaultStep): string {
  const { id, atMs, kind, durationMs, ...rest } = step;
  const fields = Object.entries(rest).map(([name, value]) => `${name} ${formatValue(value)}`);
  return `${kind} ${[...fields, `for ${Math.round(durationMs)} ms`].join(', ')}`;
}

function formatValue(value: unknown): string {
  if (typeof value === 'number') return String(Math.round(value * 1000) / 1000);
  return typeof value === 'string' ? value : JSON.stringify(value);
}

/**
 * What is slow or full near the end of a run: the disks, processes or links of a minority, the links of a
 * follower that needs a snapshot, every disk, or nothing.
 */
export const SLOWDOWN_KINDS = ['disk', 'node', 'link', 'full', 'snapshot', 'allDisks', 'none'] as const;
/** What is slow or full before the outage that ends a run, for the `slowdown` option of `runSeed`. */
export type SlowdownKind = (typeof SLOWDOWN_KINDS)[number];

export const IRRITATION_KINDS = [
  'pause',
  'hiccup',
  'busy',
  'blocked',
  'throttled',
  'quota',
  'handover',
  'restarts',
] as const;
/**
 * What happens to a healthy cluster, for the `irritations` option of `runSeed`: a short pause of processes or
 * disks, an application that computes or blocks, equal CPU limits that slow all nodes or only the one that
 * leads, a handover, or a rolling restart.
 */
export type IrritationKind = (typeof IRRITATION_KINDS)[number];

/** Whether a simulated node can be started with these settings. */
function isSimConfig(input: unknown): input is ConfigInput {
  try {
    parseConfig(input);
    simConfig(input as ConfigInput);
    return true;
  } catch (error) {
    if (error instanceof KvError) return false;
    throw error;
  }
}
