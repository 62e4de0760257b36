/** Reads the commands that a node of a lab has in its log. */
import type { PlainCommand } from '../../src/kv/model/command.ts';
import { ENTRY_COMMAND } from '../../src/raft/types.ts';
import { decodeCommand } from '../../src/wire/commands/command_codec.ts';
import { decodeEntry } from '../../src/wire/commands/entry_codec.ts';
import type { LabNode } from './cluster_lab.ts';

/** Returns the commands in log order, without their `asUser` wrappers. */
export function loggedCommands({ node }: LabNode): PlainCommand[] {
  const { log } = node.parts.replication;
  const commands: PlainCommand[] = [];
  for (const { kind, data } of log.entries(log.firstIndex(), log.lastIndex() + 1, Number.MAX_SAFE_INTEGER)) {
    if (kind !== ENTRY_COMMAND) continue;
    decodeEntry(data, (bytes) => {
      const command = decodeCommand(bytes);
      commands.push(command.type === 'asUser' ? command.command : command);
    });
  }
  return commands;
}
