/** `kvorum restore` of a snapshot that etcd saved. */

import type { ImportStep } from '../../kv/model/import_types.ts';
import { type RestoreOptions, restoreImported } from '../../node/offline/restore.ts';
import { asStorageError } from '../../node/stop_reason.ts';
import { isBoltFile } from '../../transfer/etcd/bolt_file.ts';
import { readEtcdSnapshot, wholeImport } from '../../transfer/etcd/etcd_snapshot.ts';
import { note, print, printJson, progressReporter } from '../terminal/output.ts';

/**
 * Returns false, and does nothing, unless the file is etcd's. The revision is raised only on request, so that
 * the watches of etcd's clients resume.
 */
export async function restoreIfEtcd(
  options: RestoreOptions,
  isBumped: boolean,
  isJson: boolean,
): Promise<boolean> {
  const { disk, ports, bumpRevision } = options;
  const asError = (error: unknown): Promise<never> => Promise.reject(asStorageError(error));
  if (!(await disk.exists(options.file).catch(asError))) return false;
  const file = await disk.open(options.file, 'read').catch(asError);
  try {
    if (!(await isBoltFile(file))) return false;
    const snapshot = await readEtcdSnapshot(file);
    const { source, userCount: users, leaseTtlsMs, digest } = snapshot;
    const report = progressReporter(ports.clock, (done: number) => `revision ${done} of ${source.revision}`);
    async function* steps(): AsyncGenerator<ImportStep> {
      for await (const step of wholeImport(snapshot)) {
        yield step;
        if (step.step === 'changes' && !isJson) report(step.to.revision - 1);
      }
    }
    const directory = { ...options, bumpRevision: isBumped ? bumpRevision : 0 };
    const { clusterId, revision } = await restoreImported(directory, digest, steps());
    const leases = leaseTtlsMs.size;
    const { enablesAuth: authEnabled } = source;
    if (isJson) printJson({ clusterId, revision, etcdRevision: source.revision, leases, users, authEnabled });
    else {
      const auth = `authentication ${authEnabled ? 'enabled' : 'disabled'}`;
      print(
        `cluster ${clusterId}: etcd's keys at revision ${revision}; leases: ${leases}, users: ${users}, ${auth}`,
      );
      if (!isBumped)
        note('If etcd took writes after this snapshot, restore again with --bump-revision 1000000000.');
    }
    return true;
  } catch (error) {
    return await asError(error);
  } finally {
    await file.close();
  }
}
