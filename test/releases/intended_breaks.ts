/**
 * The examples of the previous release that this one breaks on purpose. Each row takes the step that the
 * changelog gives for the break. Any other example must run as it was written.
 */
export interface IntendedBreak {
  readonly reason: string;
  /** In the examples of each page, the step replaces a text by another. */
  readonly steps: readonly (readonly [page: string, before: string, after: string])[];
}

export const INTENDED_BREAKS: readonly IntendedBreak[] = [
  {
    // The tests move this address to loopback, so they show only that the example runs after the step.
    reason: 'a first node beyond loopback creates a store only with --new',
    steps: [['docs/operations/security.md', './one --certs-dir', './one --new --certs-dir']],
  },
];
