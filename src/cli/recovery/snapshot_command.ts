/** `kvorum snapshot save`: writes a snapshot of a running store to a file. */

import { dirname, resolve } from 'node:path';
import type { Command } from 'commander';
import { realPorts } from '../../foundation/real_ports.ts';
import { NodeDisk } from '../../storage/disk/node_disk.ts';
import { type GlobalOptions, withStore } from '../endpoints.ts';
import { note, print, printJson } from '../terminal/output.ts';
import { fileToReplace, inheritAccess, newDraftOf } from '../terminal/replaced_file.ts';
import { addRestore } from './restore_command.ts';

export function addSnapshot(program: Command): void {
  const snapshot = program.command('snapshot').description('manage snapshots of the whole store');
  addRestore(program, snapshot);
  snapshot
    .command('save')
    .description('save a snapshot to a file, for kvorum restore')
    .argument('<file>', 'output file; an existing file is replaced once the snapshot is complete')
    .option('--stale', 'work without a leader; the snapshot may then lack acknowledged writes')
    .addHelpText(
      'after',
      '\nThe snapshot has every acknowledged write. With authentication enabled, the user ' +
        'needs the backup action.\nA killed command leaves a .part file, which a later run removes ' +
        'once it is ten minutes old.\n\nExample:\n  kvorum snapshot save backup.snapshot',
    )
    .action((file: string, { stale }: { stale?: boolean }) => {
      const globals = program.opts<GlobalOptions>();
      return withStore(globals, async (store) => {
        // Imported lazily, because other commands do not need these modules.
        const { saveSnapshot } = await import('../../storage/snapshot/portable_file.ts');
        const path = resolve(file);
        const target = fileToReplace(path);
        const { revision, sizeBytes, chunks } = await store.snapshot({ stale });
        await saveSnapshot(new NodeDisk(), {
          path: target,
          directory: dirname(target),
          tempPath: newDraftOf(target, realPorts()),
          sizeBytes,
          chunks,
          beforeRename: (draft) => inheritAccess(draft, target, 0o660),
        });
        if (globals.json) return printJson({ file: path, revision, sizeBytes });
        print(path);
        note(`${sizeBytes} bytes, at revision ${revision}`);
      });
    });
}
