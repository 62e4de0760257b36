/** Checks at startup that a target supports writing, reading, listing, deleting and conditional writes. */
import { KvError } from '../../errors.ts';
import type { Random } from '../../ports.ts';
import type { ArchiveTarget } from '../archive/archive_target.ts';

export interface TargetCapabilities {
  /** True if a conditional PUT fails when the object exists. Some object stores overwrite it regardless. */
  readonly isConditional: boolean;
  /** Why deletes fail, or undefined if they work. */
  readonly undeletable: string | undefined;
}

/** @throws KvError if the target cannot hold an archive */
export async function probeTarget(target: ArchiveTarget, random: Random): Promise<TargetCapabilities> {
  const name = `probe/${Buffer.from(random.bytes(8)).toString('hex')}`;
  const bytes = Buffer.from('probe\n');
  if (!(await target.putIfAbsent(name, bytes)))
    throw new KvError(
      'UNAVAILABLE',
      `${target.displayName} refuses an object that is not there as one that is`,
    );
  const isConditional = !(await target.putIfAbsent(name, Buffer.from('second\n')));
  const found = await target.get(name);
  const names: string[] = [];
  for await (const object of target.list('probe/')) names.push(object.name);
  if (found === undefined || !names.includes(name))
    throw new KvError('UNAVAILABLE', `${target.displayName} does not give back what was just written`);
  try {
    await target.delete(name);
    return { isConditional, undeletable: undefined };
  } catch (error) {
    if (!(error instanceof KvError) || error.code !== 'PERMISSION_DENIED') throw error;
    return { isConditional, undeletable: error.message };
  }
}
