/** Lists the tree implementations available on this machine. */
import { loadOrSkip } from '../rocksdb/rocksdb_lab.ts';
import { SEPARATING_TREE, TABLES_TREE } from './tables_subject.ts';
import { rocksDbSubject, type TreeSubject } from './tree_subject.ts';

/** The trees that do all I/O through the Disk port, so that tests can inject crashes and corruption. */
export const DISK_PORT_SUBJECTS: readonly TreeSubject[] = [TABLES_TREE, SEPARATING_TREE];

/** Returns the available trees. If KVORUM_TREE_ONLY is set, returns only those whose name contains it. */
export async function availableSubjects(): Promise<TreeSubject[]> {
  const binding = await loadOrSkip();
  const all =
    binding === undefined ? [...DISK_PORT_SUBJECTS] : [...DISK_PORT_SUBJECTS, rocksDbSubject(binding)];
  return selectedSubjects(all);
}

export function selectedSubjects(subjects: readonly TreeSubject[]): TreeSubject[] {
  const word = process.env['KVORUM_TREE_ONLY'];
  return subjects.filter(({ name }) => word === undefined || name.includes(word));
}
