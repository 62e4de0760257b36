/**
 * Makes dead letters ready again.
 *
 * Invariant: the jobs of a group return to the places that they had in its line, and in that order. The
 * leader may give a seat to the first one before the others are back.
 */
import { hasCode } from '../../foundation/errors.ts';
import { activeRecordOf } from '../../layer_rules/queue/job_keys.ts';
import { type LinePlace, linePlaceOf, when } from '../../layer_rules/queue/job_moves.ts';
import { notesOf } from '../../layer_rules/queue/job_notes.ts';
import { batched, moveAll } from './admin.ts';
import type { QueueContext } from './context.ts';
import { type Entry, idOf } from './reads.ts';

interface Letter {
  readonly id: string;
  readonly modRevision: number;
  readonly priority: number;
  readonly line: LinePlace | undefined;
}

async function letterOf({ view }: QueueContext, entry: Entry): Promise<Letter> {
  const [id, { priority = 0 }, { modRevision }] = [idOf(entry), activeRecordOf(entry.value), entry];
  const { rules } = notesOf(await view.get(['notes', id]));
  if (rules?.group === undefined) return { id, modRevision, priority, line: undefined };
  const key = ['value', id];
  const [payload] = (await view.range({ gte: key, lte: key, keysOnly: true })).entries;
  return { id, modRevision, priority, line: linePlaceOf(rules, payload?.modRevision, modRevision) };
}

/** A queue at its quota has no room for places, which are only hints outside a line. */
function revive(queue: QueueContext, letters: readonly Letter[]): Promise<boolean[]> {
  const { moves, time } = queue;
  const commit = async (withPlace: boolean): Promise<boolean[]> => {
    const revivals = letters.map(({ id, modRevision, priority, line }) => {
      const writes = moves.revive(id, priority, 0, time.nowMs(), line);
      return when(
        [moves.unchanged(['dead', id], modRevision)],
        [...writes.slice(0, withPlace || line ? undefined : 2), moves.lapsed(id, [])],
      );
    });
    // `limits.maxTxnDepth` may forbid nesting.
    return revivals.length === 1 ? [await queue.commitOne(revivals[0]!)] : queue.commit(revivals);
  };
  return commit(true).catch((error: unknown) => {
    if (!hasCode(error, 'QUOTA_EXCEEDED')) throw error;
    return commit(false);
  });
}

export async function retryDead(queue: QueueContext, id: string): Promise<boolean> {
  const [entry] = await Promise.all([queue.view.getEntry(['dead', id]), queue.time.sync()]);
  return entry !== undefined && (await revive(queue, [await letterOf(queue, entry)]))[0] === true;
}

export async function retryAllDead(queue: QueueContext): Promise<number> {
  const reviveAll = batched((letters: readonly Letter[]) => revive(queue, letters));
  const inGroups: (Letter & { readonly line: LinePlace })[] = [];
  const others = await moveAll(queue, ['dead'], async (entries) => {
    const letters = await Promise.all(entries.map((entry) => letterOf(queue, entry)));
    for (const { line, ...letter } of letters) if (line !== undefined) inGroups.push({ ...letter, line });
    return reviveAll(letters.filter(({ line }) => line === undefined));
  });
  inGroups.sort(({ line: a }, { line: b }) => a.revision - b.revision || (a.turn < b.turn ? -1 : 1));
  return others + (await reviveAll(inGroups));
}
