/** Sums up runs of the operator, and says what they never did. A run that does nothing proves nothing. */
import type { OperatorOptions, OperatorRun } from './run.ts';

/** Every fault, and every kind of success. */
const REQUIRED: readonly string[] = [
  ...['found by a list of three', 'found by a list of one', 'found alone', 'found again', 'grow'],
  ...['wipe', 'roll back'].flatMap((how) => ['one', 'several', 'all'].map((whom) => `${how} ${whom}`)),
  ...[
    'copy live',
    'copy stopped',
    'recover',
    'replace a cluster by a restore',
    'wrong clock',
    'other settings',
  ],
  ...[
    'kill the archiver',
    'pause the archiver',
    'two clusters on one place',
    'rewind while no archiver runs',
  ],
  ...['damage an object', 'remove an object', 'verify passes', 'the newest write is restored'],
  ...['the newest', 'a revision', 'a time'].flatMap((point) =>
    ['with', 'without'].map((how) => `restore to ${point} ${how} a generation`),
  ),
  ...['restore refuses to choose', 'members compared', 'store at the address of a member'],
  ...['old client goes on', 'old client refuses another history'],
];

export class Tally {
  readonly counts = new Map<string, number>();

  add({ counts }: OperatorRun): void {
    for (const [what, count] of counts) this.counts.set(what, (this.counts.get(what) ?? 0) + count);
  }

  get missing(): string[] {
    return REQUIRED.filter((what) => !this.counts.has(what));
  }
}

export function describeFailure(
  seed: number,
  { favourite }: OperatorOptions,
  { failure, steps }: OperatorRun,
): string {
  const flag = favourite === undefined ? '' : ` --favourite ${favourite}`;
  const again = `again: npm run harness -- operator --seed ${seed} --seeds 1 --verbose${flag}`;
  return [...steps, `seed ${seed} fails, by ${failure?.invariant}: ${failure?.message}`, again].join('\n');
}
