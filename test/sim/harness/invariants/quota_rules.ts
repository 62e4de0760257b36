/**
 * Checks the quota guarantees on each node: no write grows a prefix beyond an active limit, and usage
 * counters match the stored records.
 *
 * Invariants:
 * - Limits are checked between consecutive inspections, and only if the quotas were unchanged and fully
 *   counted in both.
 * - A usage count is compared with the records at the revision at which it was read.
 */
import type { QuotaState } from '../../../../src/kv/quotas.ts';
import type { StateMachine } from '../../../../src/kv/state_machine.ts';
import type { NodeId } from '../../../../src/raft/types.ts';
import type { Engine } from '../../../../src/storage/engine/engine_port.ts';
import { QUEUES_PREFIX } from '../events/observations.ts';
import { forEachRecord } from './equal_state.ts';
import type { Report } from './violation.ts';

interface Usage {
  readonly counted: boolean;
  readonly bytes: number;
  readonly keys: number;
}

/** Checks quota limits for one incarnation of a node. */
export class QuotaLimitCheck {
  readonly #id: NodeId;
  readonly #report: Report;
  #list: readonly QuotaState[] = [];
  #usage: readonly Usage[] = [];

  constructor(id: NodeId, report: Report) {
    this.#id = id;
    this.#report = report;
  }

  /** REQUIRES: no command is half applied. */
  inspect(list: readonly QuotaState[]): void {
    if (list.length === 0 && this.#list.length === 0) return;
    const before = this.#list === list ? this.#usage : undefined;
    this.#list = list;
    this.#usage = list.map(({ countingFrom, bytes, keys }) => ({
      counted: countingFrom === 0,
      bytes,
      keys,
    }));
    if (before === undefined) return;
    for (let at = 0; at < list.length; at++) {
      const quota = list[at]!;
      const { counted, bytes, keys } = before[at]!;
      if (!counted || quota.countingFrom !== 0) continue;
      // Claims and results pass a quota.
      if (nameOf(quota.prefix) === QUEUES_PREFIX) continue;
      // Usage may already exceed a limit, but any write that increases it must end within the limit.
      if (quota.maxBytes > 0 && quota.bytes > quota.maxBytes && quota.bytes > bytes)
        this.#reportExceeded(quota, `${bytes} to ${quota.bytes} bytes of ${quota.maxBytes}`);
      if (quota.maxKeys > 0 && quota.keys > quota.maxKeys && quota.keys > keys)
        this.#reportExceeded(quota, `${keys} to ${quota.keys} keys of ${quota.maxKeys}`);
    }
  }

  #reportExceeded({ prefix }: QuotaState, growth: string): void {
    const name = nameOf(prefix);
    this.#report(
      'quota',
      this.#id,
      `the quota of "${name}" was exceeded on node ${this.#id}: from ${growth}`,
      {
        prefix: name,
      },
    );
  }
}

/**
 * Recounts the records under each fully counted quota and compares the result with its counters.
 * REQUIRES: the current revision is not compacted until this resolves.
 * @throws KvError if a read fails
 */
export async function recountQuotas(
  id: NodeId,
  stateMachine: StateMachine,
  engine: Engine,
  report: Report,
): Promise<void> {
  const { revision } = stateMachine;
  const quotas = stateMachine.quotas
    .capture()
    .filter(({ countingFrom }) => countingFrom === 0)
    .map((quota) => ({ ...quota, foundBytes: 0, foundKeys: 0 }));
  if (quotas.length === 0) return;
  await forEachRecord(engine, revision, ({ key, value }) => {
    for (const quota of quotas) {
      const { prefix } = quota;
      if (key.length < prefix.length || Buffer.compare(key.subarray(0, prefix.length), prefix) !== 0)
        continue;
      // The key space prefix byte does not count towards the quota.
      quota.foundBytes += key.length - 1 + value.length;
      quota.foundKeys++;
    }
  });
  if (stateMachine.compactRevision > revision) return;
  for (const { prefix, bytes, keys, foundBytes, foundKeys } of quotas) {
    if (bytes === foundBytes && keys === foundKeys) continue;
    const name = nameOf(prefix);
    report(
      'quota',
      id,
      `at revision ${revision}, node ${id} counts ${keys} keys of ${bytes} bytes under "${name}", and has ${foundKeys} of ${foundBytes}`,
      { prefix: name, revision, counted: [keys, bytes], found: [foundKeys, foundBytes] },
    );
  }
}

function nameOf(prefix: Uint8Array): string {
  return Buffer.from(prefix.subarray(1)).toString('latin1');
}
