/** Checks at startup that a target supports writing, reading, listing, deleting and conditional writes. */
import { KvError } from '../../foundation/errors.ts';
import type { Random } from '../../foundation/ports.ts';
import { type ArchiveTarget, deleteIfAllowed } from '../archive/archive_target.ts';

export interface TargetCapabilities {
  /** True if a conditional PUT fails when the object exists. Some stores ignore or reject the condition. */
  readonly isConditional: boolean;
  /** Why deletes fail, or undefined if they work. */
  readonly undeletable: string | undefined;
}

/** @throws KvError if the target cannot hold an archive */
export async function probeTarget(target: ArchiveTarget, random: Random): Promise<TargetCapabilities> {
  const name = `probe/${Buffer.from(random.bytes(8)).toString('hex')}`;
  const isConditional = await writeProbe(target, name);
  const found = await target.get(name);
  const names: string[] = [];
  for await (const object of target.list('probe/')) names.push(object.name);
  if (found === undefined || !names.includes(name))
    throw new KvError('UNAVAILABLE', `${target.displayName} does not give back what was just written`);
  return { isConditional, undeletable: await deleteIfAllowed(target, name) };
}

/** Writes the object. Returns whether the target enforces conditional writes. */
async function writeProbe(target: ArchiveTarget, name: string): Promise<boolean> {
  const bytes = Buffer.from('probe\n');
  try {
    if (await target.putIfAbsent(name, bytes))
      return !(await target.putIfAbsent(name, Buffer.from('second\n')));
  } catch (error) {
    if (!(error instanceof KvError) || error.code !== 'INVALID_ARGUMENT') throw error;
    // If the condition was not what the store rejected, this fails too.
    await target.put(name, bytes);
    return false;
  }
  throw new KvError(
    'UNAVAILABLE',
    `${target.displayName} refuses an object that is not there as one that is`,
  );
}
