/** The committed changes of tuple keys, as load/commit_history.ts records them for the checkers. */

export interface KeyChange {
  readonly parts: readonly string[];
  /** Undefined for a delete. */
  readonly value: unknown;
}

export interface Commit {
  readonly revision: number;
  /** A time of the store by which it was applied. */
  readonly byMs?: number;
  readonly changes: readonly KeyChange[];
}

/** Returns a commit's changes below `section`, each with the rest of its key. */
export function changesIn({ changes }: Commit, ...section: string[]): KeyChange[] {
  return changes
    .filter(({ parts }) => section.every((part, at) => parts[at] === part))
    .map(({ parts, value }) => ({ parts: parts.slice(section.length), value }));
}
