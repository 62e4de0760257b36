/**
 * How much history there is room for.
 *
 * `node.historyBytes` where that is set. Else as much as what is live, or DEFAULT_BYTES where that is more: a store that was emptied gives its room back. And never more than a part of the room
 * that is left, so that history shrinks before the disk is full.
 */
import type { CompactionRules } from '../../kv/compaction.ts';
import type { Engine } from '../../storage/engine/engine_port.ts';

const DEFAULT_BYTES = 128 * 1024 * 1024;
/** History takes at most this part of the spare room. */
const ROOM_SHARE = 3;

/** The lowest revision that may be kept; 0: all may. `spareBytes`: what may still be written before room is short. */
export function lowestInRoom(engine: Engine, rules: CompactionRules, spareBytes: number): number {
  const { history } = engine;
  const keptBytes = history.keptBytes;
  const roomBytes = spareBytes / ROOM_SHARE;
  // Most stores are far from all of these.
  if (keptBytes <= Math.min(rules.historyBytes ?? DEFAULT_BYTES, roomBytes)) return 0;
  const mostBytes = rules.historyBytes ?? Math.max(DEFAULT_BYTES, liveBytes(engine, keptBytes));
  return history.lowestWithin(Math.min(mostBytes, roomBytes));
}

function liveBytes(engine: Engine, historyBytes: number): number {
  const { tree, memtableBytes } = engine.stats();
  return Math.max(0, tree.sizeBytes + memtableBytes - historyBytes);
}
