/**
 * Checks Raft's safety invariants (Raft paper, figure 3) on every Ready and every disk write.
 *
 * Log matching is checked by induction: entries with the same index and term must have the same data and the
 * same preceding term.
 */
import * as assert from 'uvu/assert';
import { isVoter } from '../../src/raft/configuration.ts';
import type { Configuration, Entry, HardState, NodeId, Ready } from '../../src/raft/types.ts';
import type { MemoryLog } from './memory_log.ts';

interface SeenEntry {
  readonly data: string;
  readonly prevTerm: number;
}

export class Invariants {
  readonly #leaders = new Map<number, NodeId>();
  readonly #entries = new Map<string, SeenEntry>();
  /** Fingerprints of committed entries, by index. */
  readonly committedEntries = new Map<number, string>();
  maxCommittedEntryIndex = 0;
  /** The largest commit index that any node has known. */
  maxCommit = 0;

  /** Checks election safety and leader completeness: the new leader's log holds every committed entry. */
  leaderElected(term: number, id: NodeId, log: MemoryLog): void {
    const other = this.#leaders.get(term);
    if (other === id) return;
    assert.is(other, undefined, `election safety: ${other} and ${id} lead in term ${term}`);
    this.#leaders.set(term, id);
    for (let index = log.firstIndex(); index <= this.maxCommittedEntryIndex; index++) {
      const entry = log.at(index);
      assert.ok(entry, `leader completeness: ${id} leads in term ${term} without entry ${index}`);
      assert.is(
        fingerprint(entry),
        this.committedEntries.get(index),
        `leader completeness: entry ${index} of ${id}`,
      );
    }
  }

  /** Checks log matching for an entry that was written to disk or sent to a peer. */
  entryExists(entry: Entry, prevTerm: number): void {
    const key = `${entry.index}/${entry.term}`;
    const seen = this.#entries.get(key);
    const data = fingerprint(entry);
    if (seen === undefined) this.#entries.set(key, { data, prevTerm });
    else assert.equal({ data, prevTerm }, seen, `log matching: entry ${key}`);
  }

  /** Checks state machine safety: all nodes apply the same entry at each index. */
  entryCommitted(id: NodeId, entry: Entry): void {
    const known = this.committedEntries.get(entry.index);
    if (known === undefined) {
      this.committedEntries.set(entry.index, fingerprint(entry));
      this.maxCommittedEntryIndex = Math.max(this.maxCommittedEntryIndex, entry.index);
    } else assert.is(fingerprint(entry), known, `state-machine safety: entry ${entry.index} at ${id}`);
  }

  /** Checks that a new commit index is durable on a quorum. */
  committed(
    commit: number,
    term: number | undefined,
    configuration: Configuration,
    diskOf: (id: NodeId) => MemoryLog | undefined,
  ): void {
    if (commit <= this.maxCommit) return;
    this.maxCommit = commit;
    assert.is.not(term, undefined, `committed entry ${commit} is not in the leader's log`);
    for (const ids of [configuration.voters, configuration.votersOutgoing]) {
      const durable = ids.filter((id) => {
        const disk = diskOf(id);
        return disk !== undefined && (disk.startIndex >= commit || disk.term(commit) === term);
      });
      assert.ok(
        ids.length === 0 || durable.length * 2 > ids.length,
        `entry ${commit} is committed but on the disks of ${durable} out of ${ids} only`,
      );
    }
  }

  /** Checks that the term and commit index never decrease, and that a vote never changes within a term. */
  hardState(id: NodeId, before: HardState, after: HardState): void {
    assert.ok(after.term >= before.term, `term of ${id} falls from ${before.term} to ${after.term}`);
    assert.ok(
      after.commit >= before.commit,
      `commit of ${id} falls from ${before.commit} to ${after.commit}`,
    );
    const changed = after.term === before.term && before.vote !== 0 && after.vote !== before.vote;
    assert.not(changed, `${id} votes twice in term ${after.term}`);
  }

  /**
   * Checks that a Ready's new entries leave no gap in the log, and that its committed entries are durable and
   * follow the applied index.
   */
  ready(id: NodeId, ready: Ready, lastIndex: number, applied: number, durableIndex: number): void {
    ready.entries.forEach((entry, i) => {
      assert.is(entry.index, ready.entries[0]!.index + i, `entries of ${id} follow each other`);
    });
    const first = ready.entries[0]?.index ?? lastIndex + 1;
    assert.ok(first <= lastIndex + 1, `entries of ${id} leave a gap`);
    ready.committed.forEach((entry, i) => {
      assert.is(entry.index, applied + 1 + i, `${id} is handed decided entries once and in order`);
    });
    const last = ready.committed.at(-1)?.index ?? 0;
    assert.ok(last <= durableIndex, `${id} is handed entry ${last}, its disk ends at ${durableIndex}`);
    if (ready.entries.length > 0) assert.ok(ready.mustSync, 'entries must be synced');
  }

  /**
   * Checks that a read index is at least the highest commit index that any node knew when the read was
   * requested.
   */
  readAnswered(id: NodeId, index: number, commitWhenAsked: number): void {
    assert.ok(
      index >= commitWhenAsked,
      `linearizable read: ${id} got ${index}, committed before: ${commitWhenAsked}`,
    );
  }

  /** Checks that the leader is a current or outgoing voter, unless it is still completing its own removal. */
  checkLeaderIsVoter(id: NodeId, configuration: Configuration, changePending: boolean): void {
    assert.ok(changePending || isVoter(configuration, id), `${id} leads and is no voter`);
  }
}

function fingerprint(entry: Entry): string {
  return `${entry.term}/${entry.kind}/${Buffer.from(entry.data).toString('latin1')}`;
}
