/**
 * Files and directories of the in-memory disk. Each tracks its current state, its durable state, and the
 * unsynced changes between the two. `loseUnsynced` chooses which of those changes survive a crash.
 */

/**
 * Which unsynced changes a crash loses:
 * - all, none: every change, or no change.
 * - random: each directory change and each 512-byte sector of a write, with probability 1/2. This models
 *   write reordering.
 * - torn1, torn512: each file and directory keeps a prefix of its changes. The last write is torn at any byte
 *   or at a sector boundary, respectively.
 */
export type LossRule = 'all' | 'none' | 'random' | 'torn1' | 'torn512';

export const LOSS_RULES: readonly LossRule[] = ['all', 'none', 'random', 'torn1', 'torn512'];

const SECTOR_BYTES = 512;

/** A file's bytes in a growable, zero-filled buffer. Forks share it copy-on-write. */
class Content {
  bytes = new Uint8Array(0);
  sizeBytes = 0;
  #shared = false;

  fork(): Content {
    const copy = new Content();
    copy.bytes = this.bytes;
    copy.sizeBytes = this.sizeBytes;
    this.#shared = true;
    copy.#shared = true;
    return copy;
  }

  /** Ensures that the buffer is unshared and holds at least `capacity` bytes. */
  ensureWritable(capacity: number): void {
    const grows = capacity > this.bytes.byteLength;
    if (!grows && !this.#shared) return;
    const fresh = new Uint8Array(
      grows ? Math.max(capacity, this.bytes.byteLength * 2, 1024) : this.bytes.byteLength,
    );
    fresh.set(this.bytes.subarray(0, this.sizeBytes));
    this.bytes = fresh;
    this.#shared = false;
  }

  write(data: Uint8Array, offset: number): void {
    const end = offset + data.byteLength;
    this.ensureWritable(end);
    this.bytes.set(data, offset);
    if (end > this.sizeBytes) this.sizeBytes = end;
  }

  truncate(sizeBytes: number): void {
    this.ensureWritable(0);
    if (sizeBytes < this.sizeBytes) this.bytes.fill(0, sizeBytes, this.sizeBytes);
    else if (sizeBytes > this.sizeBytes) this.write(new Uint8Array(0), sizeBytes);
    this.sizeBytes = sizeBytes;
  }
}

type FileChange =
  | { readonly type: 'write'; readonly offset: number; readonly data: Uint8Array }
  | { readonly type: 'truncate'; readonly sizeBytes: number };

/**
 * Synced changes are merged into the durable content on demand, or once they exceed both this size and the
 * file's size.
 */
const MAX_SYNCED_BYTES = 64 * 1024;
/** Approximate memory overhead per change. */
const CHANGE_OVERHEAD_BYTES = 64;
/**
 * A write that replaces a whole file syncs it first if it has this many unsynced changes. That models the
 * operating system's writeback. A file that is never synced would otherwise keep every version.
 */
const MAX_REWRITES = 16;

export class FileNode {
  #current = new Content();
  /** The durable content, excluding the changes in `#synced`. */
  #base = new Content();
  /** Durable changes not yet merged into `#base`. Merging is lazy because most files never see a crash. */
  #synced: FileChange[] = [];
  #syncedBytes = 0;
  #changes: FileChange[] = [];

  get sizeBytes(): number {
    return this.#current.sizeBytes;
  }

  read(target: Uint8Array, offset: number): number {
    const count = Math.max(0, Math.min(target.byteLength, this.#current.sizeBytes - offset));
    if (count > 0) target.set(this.#current.bytes.subarray(offset, offset + count));
    return count;
  }

  write(data: Uint8Array, offset: number): void {
    if (this.#changes.length >= MAX_REWRITES && offset === 0 && data.byteLength >= this.sizeBytes) {
      this.sync();
      this.#durableContent();
    }
    this.#current.write(data, offset);
    // Copy the data, because the caller may reuse it. `slice()` on a Buffer would only create a view.
    this.#changes.push({ type: 'write', offset, data: new Uint8Array(data) });
  }

  truncate(sizeBytes: number): void {
    this.#current.truncate(sizeBytes);
    this.#changes.push({ type: 'truncate', sizeBytes });
  }

  sync(): void {
    if (this.#changes.length === 0) return;
    for (const change of this.#changes) {
      this.#synced.push(change);
      this.#syncedBytes += CHANGE_OVERHEAD_BYTES + (change.type === 'write' ? change.data.byteLength : 0);
    }
    this.#changes = [];
    if (this.#syncedBytes > MAX_SYNCED_BYTES && this.#syncedBytes > this.sizeBytes) this.#durableContent();
  }

  /** Merges the synced changes and returns the durable content. */
  #durableContent(): Content {
    for (const change of this.#synced) apply(this.#base, change);
    this.#synced = [];
    this.#syncedBytes = 0;
    return this.#base;
  }

  /** Forgets the unsynced changes. They stay readable, but no later sync makes them durable. */
  abandonChanges(): void {
    this.#changes = [];
  }

  /**
   * Silently corrupts [offset, offset + length), both on disk and in the page cache. `edit` receives each
   * copy's overlap with the range, and the overlap's offset within the range.
   */
  alter(offset: number, length: number, edit: (bytes: Uint8Array, first: number) => void): void {
    const altered = (bytes: Uint8Array, start: number): void => {
      const from = Math.max(offset, start);
      const to = Math.min(offset + length, start + bytes.length);
      if (from < to) edit(bytes.subarray(from - start, to - start), from - offset);
    };
    for (const content of [this.#current, this.#durableContent()]) {
      content.ensureWritable(0);
      altered(content.bytes.subarray(0, content.sizeBytes), 0);
    }
    // Corrupt unsynced writes too, or the next sync would undo the damage. Copy them first, because a fork
    // may share them.
    this.#changes = this.#changes.map((change) => {
      if (change.type !== 'write') return change;
      const copy = { ...change, data: new Uint8Array(change.data) };
      altered(copy.data, copy.offset);
      return copy;
    });
  }

  /** Silently truncates both the current and the durable content. */
  cutShort(sizeBytes: number): void {
    if (sizeBytes >= this.sizeBytes) return;
    this.truncate(sizeBytes);
    const durable = this.#durableContent();
    if (durable.sizeBytes > sizeBytes) durable.truncate(sizeBytes);
  }

  fork(): FileNode {
    const copy = new FileNode();
    copy.#current = this.#current.fork();
    copy.#base = this.#durableContent().fork();
    copy.#changes = [...this.#changes];
    return copy;
  }

  /** Returns the file as it is after a crash, with all of its content durable. */
  afterCrash(rule: LossRule, random: () => number): FileNode {
    const node = new FileNode();
    node.#base = this.#durableContent().fork();
    for (const change of survivingChanges(this.#changes, rule, random)) apply(node.#base, change);
    node.#current = node.#base.fork();
    return node;
  }
}

function apply(content: Content, change: FileChange): void {
  if (change.type === 'write') content.write(change.data, change.offset);
  else content.truncate(change.sizeBytes);
}

function survivingChanges(
  changes: readonly FileChange[],
  rule: LossRule,
  random: () => number,
): FileChange[] {
  if (rule === 'all') return [];
  if (rule === 'none') return [...changes];
  const kept: FileChange[] = [];
  if (rule === 'random') {
    for (const change of changes) {
      if (change.type === 'truncate') {
        if (random() < 0.5) kept.push(change);
        continue;
      }
      for (const sector of splitIntoSectors(change.offset, change.data))
        if (random() < 0.5) kept.push(sector);
    }
    return kept;
  }
  const whole = Math.floor(random() * (changes.length + 1));
  kept.push(...changes.slice(0, whole));
  const torn = changes[whole];
  if (torn?.type === 'write') {
    const cut = Math.floor(random() * (torn.data.byteLength + 1));
    const end = rule === 'torn1' ? cut : alignedCut(torn.offset, cut);
    if (end > 0) kept.push({ type: 'write', offset: torn.offset, data: torn.data.subarray(0, end) });
  }
  return kept;
}

/** Rounds a position within a write down to a sector boundary of the file. */
function alignedCut(offset: number, cut: number): number {
  return Math.max(0, Math.floor((offset + cut) / SECTOR_BYTES) * SECTOR_BYTES - offset);
}

function* splitIntoSectors(offset: number, data: Uint8Array): Generator<FileChange> {
  let start = 0;
  while (start < data.byteLength) {
    const edge = Math.floor((offset + start) / SECTOR_BYTES + 1) * SECTOR_BYTES - offset;
    const end = Math.min(edge, data.byteLength);
    yield { type: 'write', offset: offset + start, data: data.subarray(start, end) };
    start = end;
  }
}

type Node = FileNode | DirectoryNode;
type DirectoryChange =
  | { readonly type: 'set'; readonly name: string; readonly node: Node }
  | { readonly type: 'delete'; readonly name: string }
  | { readonly type: 'rename'; readonly from: string; readonly to: string; readonly node: Node };

export class DirectoryNode {
  readonly entries = new Map<string, Node>();
  #durable = new Map<string, Node>();
  #changes: DirectoryChange[] = [];

  set(name: string, node: Node): void {
    this.#change({ type: 'set', name, node });
  }

  delete(name: string): void {
    this.#change({ type: 'delete', name });
  }

  rename(from: string, to: string, node: Node): void {
    this.#change({ type: 'rename', from, to, node });
  }

  #change(change: DirectoryChange): void {
    applyDirectoryChange(this.entries, change);
    this.#changes.push(change);
  }

  sync(): void {
    this.#durable = new Map(this.entries);
    this.#changes = [];
  }

  /**
   * Returns the total size of the files in this subtree. `counted` ensures that hard links count only once.
   */
  usedBytes(counted: Set<FileNode>): number {
    let total = 0;
    for (const node of this.entries.values()) {
      if (!(node instanceof FileNode)) {
        total += node.usedBytes(counted);
      } else if (!counted.has(node)) {
        counted.add(node);
        total += node.sizeBytes;
      }
    }
    return total;
  }

  /** Clones this subtree. `copies` maps nodes to their clones, which preserves hard links. */
  fork(copies: Map<Node, Node>): DirectoryNode {
    const copy = new DirectoryNode();
    copies.set(this, copy);
    const forked = (node: Node): Node =>
      copies.getOrInsertComputed(node, () => (node instanceof FileNode ? node.fork() : node.fork(copies)));
    for (const [name, node] of this.entries) copy.entries.set(name, forked(node));
    for (const [name, node] of this.#durable) copy.#durable.set(name, forked(node));
    copy.#changes = this.#changes.map((change) =>
      change.type === 'delete' ? change : { ...change, node: forked(change.node) },
    );
    return copy;
  }

  /**
   * Returns this subtree as it is after a crash. A file with two names, as after a half-lost rename, stays a
   * single file.
   */
  afterCrash(rule: LossRule, random: () => number, copies: Map<Node, Node>): DirectoryNode {
    const names = new Map(this.#durable);
    const prefix = Math.floor(random() * (this.#changes.length + 1));
    this.#changes.forEach((change, i) => {
      const keep =
        rule === 'none' || (rule === 'random' ? random() < 0.5 : rule.startsWith('torn') && i < prefix);
      if (keep) applyDirectoryChange(names, change);
    });
    const directory = new DirectoryNode();
    for (const [name, node] of names) {
      const after = copies.getOrInsertComputed(node, () =>
        node instanceof FileNode ? node.afterCrash(rule, random) : node.afterCrash(rule, random, copies),
      );
      directory.entries.set(name, after);
      directory.#durable.set(name, after);
    }
    return directory;
  }
}

function applyDirectoryChange(names: Map<string, Node>, change: DirectoryChange): void {
  if (change.type === 'set') names.set(change.name, change.node);
  else if (change.type === 'delete') names.delete(change.name);
  else {
    names.delete(change.from);
    names.set(change.to, change.node);
  }
}

export function loseUnsynced(root: DirectoryNode, rule: LossRule, random: () => number): DirectoryNode {
  return root.afterCrash(rule, random, new Map());
}

/** Splits a path into its components, ignoring '.' and empty ones. */
export function partsOf(path: string): string[] {
  return path.split('/').filter((part) => part !== '' && part !== '.');
}

/** Splits a path into [directory, name]. */
export function parentOf(path: string): [string, string] {
  const parts = partsOf(path);
  const name = parts.pop() ?? '';
  return [parts.join('/'), name];
}
