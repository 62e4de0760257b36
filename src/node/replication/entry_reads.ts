/**
 * Collects the reads of all commands in a log entry, so that they can be loaded before the entry is applied.
 */
import type { Command } from '../../kv/model/command.ts';
import type { StateMachine } from '../../kv/state_machine.ts';
import type { Entry } from '../../raft/types.ts';
import type { IndexRange, KeyVersion, LoadRange, LoadRequest } from '../../storage/engine/engine_port.ts';
import { decodeCommand } from '../../wire/commands/command_codec.ts';
import { EntryReader } from '../../wire/commands/entry_codec.ts';

/** REQUIRES: a command entry. */
export function readsOf(
  entry: Entry,
  stateMachine: StateMachine,
  proposed: readonly { readonly decoded: Command | undefined }[] = [],
): LoadRequest {
  const keys: Uint8Array[] = [];
  const ranges: LoadRange[] = [];
  const older: KeyVersion[] = [];
  const naming: IndexRange[] = [];
  const reader = new EntryReader(entry.data);
  for (let i = 0; reader.next(); i++) {
    const reads = stateMachine.reads(proposed[i]?.decoded ?? decodeCommand(reader.command()), reader.limits);
    for (const key of reads.keys) keys.push(key);
    for (const range of reads.ranges) ranges.push(range);
    for (const version of reads.older ?? []) older.push(version);
    for (const rows of reads.naming ?? []) naming.push(rows);
  }
  return { keys, ranges, older, naming };
}
