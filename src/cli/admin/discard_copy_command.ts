/**
 * `kvorum member discard-copy`: lets a running node delete its data for a snapshot that does not fit beside
 * it, although no majority has a copy (docs/internals/discarding.md).
 *
 * The cluster may have no quorum, and then nobody can log in. So the command goes through the node's data
 * directory without credentials. Unlike other commands with `--data`, it never opens the store.
 */
import { resolve } from 'node:path';
import type { Command } from 'commander';
import { connectAdmin } from '../../client/cluster/admin.ts';
import { KvError } from '../../foundation/errors.ts';
import { realPorts } from '../../foundation/real_ports.ts';
import { DISCARD_RISK } from '../../service/snapshot_space.ts';
import { type GlobalOptions, positiveInteger, timeoutOf } from '../endpoints.ts';
import { isConfirmed } from '../terminal/input.ts';
import { print, printJson } from '../terminal/output.ts';

export function addDiscardCopy(member: Command, globals: () => GlobalOptions): void {
  member
    .command('discard-copy')
    .description('let the running node of --data delete its data, to make space for a snapshot')
    .argument('<id>', 'id of that node')
    .option('--yes', 'skip the confirmation prompt')
    .addHelpText(
      'after',
      `\nRun it on the node's host when \`kvorum status\` names it. It needs no quorum and no login.\nThe sender first reads all its data; raise --timeout if that takes over two minutes.\nThe risk: ${DISCARD_RISK}.\n` +
        'The node keeps its term, vote and log, but `kvorum recover` cannot start from it meanwhile.\n' +
        'A password login needs a quorum, so run `kvorum status` without --user until writes resume.\n\n' +
        'Example:\n  kvorum member discard-copy 3 --data /var/lib/kvorum/node',
    )
    .action(async (idText: string, { yes }: { yes?: boolean }) => {
      const { data, endpoints, json } = globals();
      const id = positiveInteger('id', idText);
      if (!data || endpoints !== undefined)
        throw new KvError('INVALID_ARGUMENT', "give the node's data directory as --data, and no --endpoints");
      const path = resolve(data);
      const { dialDirectory, isServed } = await import('../../embedded/processes/directory_socket.ts');
      if (!(await isServed(path)))
        throw new KvError('NOT_FOUND', `no node is running in ${path}, or this user may not reach it`);
      if (!yes && !(await isConfirmed(`This deletes the data of node ${id}; ${DISCARD_RISK}. Continue?`)))
        throw new KvError('CANCELLED', 'nothing was deleted');
      const route = { endpoints: [path], addressOf: () => path, dial: dialDirectory };
      const admin = connectAdmin({ ...route, ports: realPorts(), timeoutMs: timeoutOf(globals()) });
      await admin.discardCopy(id).finally(() => admin.close());
      if (json) printJson({ id, discarded: true });
      else print(`node ${id} has deleted its copy; \`kvorum status\` shows when it has caught up`);
    });
}
