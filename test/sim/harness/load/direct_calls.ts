/**
 * Calls that bypass the Store API: leases, nested transactions, ranges with all options, and compaction. They
 * go over the Store's channel as raw commands, in a separate session.
 */

import { StoreCore } from '../../../../src/client/store_core.ts';
import type { Channel } from '../../../../src/client/types/channel.ts';
import { KvError } from '../../../../src/foundation/errors.ts';
import type { StoredRecord } from '../../../../src/foundation/record.ts';
import type {
  Command,
  CommandResult,
  Compare,
  Operation,
  OperationResult,
  RangeSelection,
} from '../../../../src/kv/model/command.ts';
import { storedKey, userKey } from '../../../../src/kv/model/keyspace.ts';
import { plainPut } from '../../../../src/kv/model/steps.ts';
import type { Identity } from '../../../../src/service/identity.ts';
import type { SimProcess } from '../../../../src/sim/core/sim_process.ts';
import type { SimNode } from '../../../../src/sim/machines/sim_node.ts';
import type { ClientOptions, SimClient, World } from '../../../../src/sim/world.ts';
import { encodeCommand } from '../../../../src/wire/commands/command_codec.ts';
import { NO_WRITE_ID } from '../../../../src/wire/commands/operation_codec.ts';
import type { OperationRecord, Step, StepResult } from '../events/observations.ts';
import type {
  Entry,
  ModelCompare,
  ModelRange,
  ModelStepResult,
  ModelTxn,
  ModelTxnResult,
  ModelTxnStep,
} from '../events/reference_txn.ts';
import { tokenOf, valueBytes } from './values.ts';

const encoder = new TextEncoder();
const decoder = new TextDecoder();
const EMPTY_BYTES = new Uint8Array(0);

interface LeaseClient {
  /**
   * Renews a lease. Returns its TTL in milliseconds, or 0 if the lease does not exist.
   * @throws KvError
   */
  keepAlive(lease: bigint, timeoutMs: number): Promise<number>;
  /**
   * Returns the remaining TTL in milliseconds, or -1 if the lease does not exist.
   * @throws KvError
   */
  remaining(lease: bigint, timeoutMs: number): Promise<number>;
}

interface DirectCallsOptions {
  /** Uses the recording channel. */
  readonly core: StoreCore;
  readonly channel: Channel;
  readonly leases: LeaseClient;
}

/** Creates a client of `world` that can also make direct calls. */
export function directClient(
  world: World,
  name: string,
  options: ClientOptions,
): SimClient & { readonly direct: DirectCalls } {
  let channel!: Channel;
  const overhear = (given: Channel): Channel => {
    channel = options.overhear?.(given) ?? given;
    return channel;
  };
  const client = world.client(name, { ...options, overhear });
  const { timeoutMs, user, password } = options;
  const random = world.random.fork(`nodes of ${name}`);
  const anyNode = (): SimNode | undefined => {
    const up = world.running();
    return up.length === 0 ? undefined : random.pick(up);
  };
  const leases = createLeaseClient(anyNode, client.process, { user, password });
  const { limits } = world.config;
  const { maxSessionResults } = limits;
  const core = new StoreCore({ channel, limits, ports: client.ports, maxSessionResults, timeoutMs });
  return { ...client, direct: new DirectCalls({ core, channel, leases }) };
}

export class DirectCalls {
  readonly #core: StoreCore;
  readonly #channel: Channel;
  readonly #leases: LeaseClient;

  constructor({ core, channel, leases }: DirectCallsOptions) {
    this.#core = core;
    this.#channel = channel;
    this.#leases = leases;
  }

  /** @throws KvError */
  async carryOut(operation: OperationRecord, timeoutMs: number): Promise<StepResult[]> {
    const { nested } = operation;
    const step = operation.steps[0];
    if (nested !== undefined) {
      nested.answer =
        operation.kind === 'range'
          ? await this.#range(operation, nested.asked, timeoutMs)
          : await this.#txn(nested.asked, timeoutMs);
      const taken: Step[] = [];
      const results: StepResult[] = [];
      collectExecutedSteps(nested.asked, nested.answer, taken, results);
      operation.taken = taken;
      operation.succeeded = nested.answer.succeeded;
      return results;
    }
    switch (step?.type) {
      case 'put': {
        await this.#run({ type: 'write', id: NO_WRITE_ID, operation: putOf(step) }, timeoutMs);
        return [{ type: 'put' }];
      }
      case 'grant': {
        const result = await this.#run(
          { type: 'leaseGrant', id: NO_WRITE_ID, lease: 0n, ttlMs: step.ttlMs },
          timeoutMs,
        );
        if (result.type !== 'lease') throw unexpectedResultError(result);
        return [{ type: 'lease', lease: String(result.lease), ttlMs: result.ttlMs }];
      }
      case 'revoke':
        await this.#run({ type: 'leaseRevoke', id: NO_WRITE_ID, lease: BigInt(step.lease) }, timeoutMs);
        return [{ type: 'done' }];
      case 'keepAlive': {
        const ttlMs = await this.#leases.keepAlive(BigInt(step.lease), timeoutMs);
        return [{ type: 'lease', lease: step.lease, ttlMs }];
      }
      case 'look': {
        const remainingMs = await this.#leases.remaining(BigInt(step.lease), timeoutMs);
        return [{ type: 'look', lease: step.lease, remainingMs }];
      }
      case 'compact': {
        const command = encodeCommand({ type: 'compact', revision: step.revision });
        const result = await this.#channel.write(command, { timeoutMs });
        if (result.type === 'failed') throw new KvError(result.code, result.message);
        return [{ type: 'done' }];
      }
      default:
        throw new Error(`no call for a ${step?.type}`);
    }
  }

  async #run(command: Command, timeoutMs: number): Promise<CommandResult> {
    const result = await this.#core.write(command, { timeoutMs });
    if (result.type === 'failed') throw new KvError(result.code, result.message);
    return result;
  }

  async #txn(request: ModelTxn, timeoutMs: number): Promise<ModelTxnResult> {
    const result = await this.#run({ type: 'txn', id: NO_WRITE_ID, ...txnOf(request) }, timeoutMs);
    if (result.type !== 'txn') throw unexpectedResultError(result);
    return answerOf(result);
  }

  async #range(operation: OperationRecord, request: ModelTxn, timeoutMs: number): Promise<ModelTxnResult> {
    const [step] = request.success;
    if (step?.type !== 'range') throw new Error('a range asks for one');
    const { level, seenRevision } = operation;
    const { records, more, count } = await this.#channel.range(
      {
        ...selectionOf(step),
        key: keyBytes(step.key),
        end: step.end === undefined ? undefined : keyBytes(step.end),
        level,
        minRevision: level === 'sequential' ? seenRevision : 0,
        revision: step.revision,
        maxBytes: 0,
      },
      { timeoutMs },
    );
    return { succeeded: true, results: [{ type: 'range', entries: records.map(entryOf), more, count }] };
  }
}

/** Returns the writes of all branches, that is, every write that the transaction might apply. */
export function writesOf({ success, failure }: ModelTxn): Step[] {
  return [...success, ...failure].flatMap((step) => (step.type === 'txn' ? writesOf(step) : stepOf(step)));
}

function stepOf(step: Exclude<ModelTxnStep, { type: 'txn' }>): Step[] {
  if (step.type === 'range') return [];
  const { key } = step;
  if (step.type === 'delete')
    return [
      step.end === undefined ? { type: 'delete', key } : { type: 'deleteRange', start: key, end: step.end },
    ];
  const { value, lease } = step;
  return [{ type: 'put', key, value, ttlMs: 0, lease: lease === '0' ? undefined : lease }];
}

function collectExecutedSteps(
  request: ModelTxn,
  answer: ModelTxnResult,
  steps: Step[],
  results: StepResult[],
): void {
  const branch = answer.succeeded ? request.success : request.failure;
  for (let at = 0; at < branch.length; at++) {
    const step = branch[at]!;
    const result = answer.results[at];
    if (step.type === 'txn') {
      if (result?.type === 'txn') collectExecutedSteps(step, result, steps, results);
      continue;
    }
    steps.push(...stepOf(step));
    if (result?.type === 'put') results.push({ type: 'put' });
    if (result?.type === 'delete') results.push({ type: 'delete', deleted: result.deleted });
  }
}

function putOf({
  key,
  value,
  ttlMs,
  lease,
}: Extract<Step, { type: 'put' }>): Extract<Operation, { type: 'put' }> {
  return plainPut(keyBytes(key), valueBytes(value), ttlMs, BigInt(lease ?? 0));
}

function txnOf({ compares, success, failure }: ModelTxn): {
  compares: Compare[];
  success: Operation[];
  failure: Operation[];
} {
  return {
    compares: compares.map(compareOf),
    success: success.map(operationOf),
    failure: failure.map(operationOf),
  };
}

function operationOf(step: ModelTxnStep): Operation {
  switch (step.type) {
    case 'txn':
      return { type: 'txn', ...txnOf(step) };
    case 'put': {
      const { key, value, lease, prevKv } = step;
      return { ...putOf({ type: 'put', key, value, ttlMs: 0, lease }), prevKv };
    }
    case 'delete': {
      const end = step.end === undefined ? undefined : keyBytes(step.end);
      return { type: 'delete', key: keyBytes(step.key), end, prevKv: step.prevKv };
    }
    case 'range': {
      const end = step.end === undefined ? undefined : keyBytes(step.end);
      return { ...selectionOf(step), type: 'range', key: keyBytes(step.key), end, revision: step.revision };
    }
  }
}

function selectionOf(request: ModelRange): RangeSelection {
  const { limit, sortTarget, sortOrder, keysOnly, countOnly, counted } = request;
  const { minModRevision, maxModRevision, minCreateRevision, maxCreateRevision } = request;
  return {
    limit,
    sortTarget,
    sortOrder,
    keysOnly,
    countOnly,
    counted,
    minModRevision,
    maxModRevision,
    minCreateRevision,
    maxCreateRevision,
  };
}

function compareOf({ target, relation, key, end, operand }: ModelCompare): Compare {
  const isNumber = target !== 'value' && target !== 'lease';
  return {
    target,
    result: relation,
    key: keyBytes(key),
    end: end === undefined ? undefined : keyBytes(end),
    value: target === 'value' ? valueBytes(String(operand)) : EMPTY_BYTES,
    lease: target === 'lease' ? BigInt(operand) : 0n,
    number: isNumber ? Number(operand) : 0,
  };
}

function answerOf({ succeeded, results }: Extract<OperationResult, { type: 'txn' }>): ModelTxnResult {
  return { succeeded, results: results.map(stepAnswerOf) };
}

function stepAnswerOf(result: OperationResult): ModelStepResult {
  switch (result.type) {
    case 'put':
      return { type: 'put', previous: result.previous === undefined ? undefined : entryOf(result.previous) };
    case 'delete':
      return { type: 'delete', deleted: result.deleted, previous: result.previous.map(entryOf) };
    case 'range': {
      const { records, more, count } = result;
      return { type: 'range', entries: records.map(entryOf), more, count };
    }
    case 'txn':
      return { type: 'txn', ...answerOf(result) };
    case 'touch':
    case 'increment':
      throw new Error(`unexpected result of type ${result.type}`);
  }
}

function entryOf({ key, value, createRevision, modRevision, version, lease }: StoredRecord): Entry {
  return {
    key: decoder.decode(userKey(key)),
    value: value.length === 0 ? '' : tokenOf(value),
    createRevision,
    modRevision,
    version,
    lease: String(lease),
  };
}

function keyBytes(key: string): Uint8Array {
  return storedKey(encoder.encode(key));
}

function unexpectedResultError({ type }: CommandResult): KvError {
  return new KvError('PROTOCOL', `unexpected result '${type}'`, { maybeApplied: true });
}

interface LeaseCallOptions {
  readonly lease: bigint;
  readonly timeoutMs: number;
  /** The caller's credentials, if authentication is enabled. */
  readonly user?: string | undefined;
  readonly password?: string | undefined;
}

/**
 * Lease calls that run inside a node's process, so they pause and crash together with the node.
 *
 * Returns a lease client that sends each call to the node chosen by `pick`.
 */
function createLeaseClient(
  pick: () => SimNode | undefined,
  client: SimProcess,
  login: Pick<LeaseCallOptions, 'user' | 'password'>,
): LeaseClient {
  const onAnyNode = (call: typeof keepAliveAt) => (lease: bigint, timeoutMs: number) => {
    const node = pick();
    if (node === undefined) return Promise.reject(new KvError('UNAVAILABLE', 'no node runs'));
    return call(node, client, { lease, timeoutMs, ...login });
  };
  return { keepAlive: onAnyNode(keepAliveAt), remaining: onAnyNode(remainingAt) };
}

/**
 * Renews a lease. Returns its TTL, or 0 if the lease does not exist.
 * @throws KvError from the node, UNAVAILABLE or TIMEOUT.
 */
function keepAliveAt(node: SimNode, client: SimProcess, options: LeaseCallOptions): Promise<number> {
  const { lease, timeoutMs } = options;
  return callOnNode(node, client, options, async ({ leases }, identity) => {
    const { ttlMs } = await leases.keepAlive(lease, { timeoutMs, identity });
    return ttlMs;
  });
}

/**
 * Returns the remaining TTL, or -1 if the lease does not exist.
 * @throws The same errors as `keepAliveAt`.
 */
function remainingAt(node: SimNode, client: SimProcess, options: LeaseCallOptions): Promise<number> {
  const { lease, timeoutMs } = options;
  return callOnNode(node, client, options, async ({ leases }, identity) => {
    const { remainingMs } = await leases.timeToLive(lease, false, { timeoutMs, identity });
    return remainingMs;
  });
}

type NodeService = NonNullable<SimNode['node']>['service'];

function callOnNode(
  node: SimNode,
  client: SimProcess,
  { timeoutMs, user, password = '' }: LeaseCallOptions,
  request: (service: NodeService, identity: Identity | undefined) => Promise<number>,
): Promise<number> {
  const { node: running, process } = node;
  if (running === undefined || process === undefined || !node.isUp)
    return Promise.reject(new KvError('UNAVAILABLE', `${node.lane} does not run`));
  const { service } = running;
  const call = async (): Promise<number> => {
    const identity =
      user === undefined ? undefined : await authenticateIfEnabled(service.auth, user, password, timeoutMs);
    return request(service, identity);
  };
  return new Promise((resolve, reject) => {
    const timeoutTimer = client.ports.timers.after(timeoutMs, () =>
      reject(new KvError('TIMEOUT', 'no answer from the node', { maybeApplied: true })),
    );
    process.ports.timers.after(1, () => {
      void call()
        .then(resolve, reject)
        .finally(() => timeoutTimer.cancel());
    });
  });
}

async function authenticateIfEnabled(
  auth: NodeService['auth'],
  user: string,
  password: string,
  timeoutMs: number,
): Promise<Identity | undefined> {
  try {
    return (await auth.authenticate(user, password, { timeoutMs })).identity;
  } catch (error) {
    if (error instanceof KvError && error.code === 'AUTH_NOT_ENABLED') return undefined;
    throw error;
  }
}
