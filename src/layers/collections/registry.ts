/**
 * The list of a collection's indexes in the store, and what it means for a program with its own declarations.
 *
 *     (absent) -> filling -> ready -> dropping -> dropped -> filling, by `ready()` alone
 *
 * Invariants:
 * - Every write of a record commits only with the registry that it has followed.
 * - A dropped index stays listed, so that the writes of a program that still declares it do not revive it.
 */
import { KvError } from '../../foundation/errors.ts';
import { compareKeys, type StoredRecord } from '../../foundation/record.ts';
import { type By, byFields, type Computable, type Declaration, type Definition } from './indexes.ts';
import type { CollectionKeys } from './keys.ts';
import { parseRegistry, type Registered } from './registered.ts';
import { SharedPaths } from './shared_paths.ts';

/** A filling or ready index, as this program sees it. */
export interface LiveIndex extends Definition {
  readonly isReady: boolean;
  /** The program declares it as it is registered. */
  readonly isDeclared: boolean;
  readonly digests: Registered['digests'];
  /** The program declares it with a function that the registry does not list. */
  readonly hasNewFunction: boolean;
  /** A mark is not enough for a new value: the index is ready and unique, or some programs ignore marks. */
  readonly needsEntries: boolean;
  /** Undefined if the program lacks its function. */
  readonly computable: Computable | undefined;
  /** The key of its flag, and the start of its marks' keys. */
  readonly pending: string;
}

export interface Indexes {
  readonly all: readonly Registered[];
  readonly live: readonly LiveIndex[];
  /** The registry lacks a declared index, or the note that its function's programs heed marks. */
  readonly isIncomplete: boolean;
  /** An index that this program's puts could not keep right. */
  readonly conflicting: Registered | undefined;
}

export const MAX_INDEXES = 64;
const MAX_DROPPED = 64;

export const isLive = ({ state }: Registered): boolean => state === 'filling' || state === 'ready';
export const fieldsOf = ({ name, computed, fields }: Registered): readonly string[] | undefined =>
  fields ?? (computed ? undefined : [name]);

export const isDeclaredAs = (one: Registered, declared: Definition | undefined): boolean =>
  declared?.unique === one.unique && JSON.stringify(declared.fields) === JSON.stringify(fieldsOf(one));

export const digestOfFunction = (by: By): string =>
  process.getBuiltinModule('node:crypto').createHash('sha256').update(String(by)).digest('hex').slice(0, 16);

export function registered(
  { name, unique, fields, by }: Declaration,
  state: Registered['state'],
): Registered {
  if (fields === undefined)
    return { name, unique, computed: true, marks: true, digests: [digestOfFunction(by)], state };
  const isNamed = fields.length === 1 && fields[0] === name;
  return isNamed ? { name, unique, computed: false, state } : { name, unique, fields, state };
}

export function withChanged(all: readonly Registered[], changed: Registered): Registered[] {
  const next = [...all.filter(({ name }) => name !== changed.name), changed];
  const forgotten = next.filter(({ state }) => state === 'dropped').slice(0, -MAX_DROPPED);
  return next.filter((one) => !forgotten.includes(one));
}

export class Registry {
  readonly declared: ReadonlyMap<string, Declaration>;
  /** The last version that was read from the store. A write may assume that it still holds. */
  remembered: { readonly modRevision: number; readonly indexes: Indexes } | undefined;
  readonly #keys: CollectionKeys;
  readonly #maxKeyBytes: number;
  readonly #isTool: boolean;
  #parsed: { readonly bytes: Uint8Array; readonly indexes: Indexes } | undefined;

  /** @param declared Undefined for a tool, whose records no application holds. */
  constructor(
    keys: CollectionKeys,
    maxKeyBytes: number,
    declared: ReadonlyMap<string, Declaration> | undefined,
  ) {
    this.#keys = keys;
    this.#maxKeyBytes = maxKeyBytes;
    this.declared = declared ?? new Map();
    this.#isTool = declared === undefined;
  }

  /** @throws KvError INVALID_ARGUMENT if the key holds something else */
  indexesOf(stored: StoredRecord | undefined): Indexes {
    const bytes = stored?.value ?? EMPTY_LIST;
    if (this.#parsed === undefined || compareKeys(this.#parsed.bytes, bytes) !== 0)
      this.#parsed = { bytes: new Uint8Array(bytes), indexes: this.#resolve(parseRegistry(bytes)) };
    const { indexes } = this.#parsed;
    // A transaction's own write has the revision 0.
    if (stored?.modRevision !== 0) this.remembered = { modRevision: stored?.modRevision ?? 0, indexes };
    return indexes;
  }

  computable(declaration: Declaration): Computable {
    return {
      ...declaration,
      prefix: this.#keys.key('index', declaration.name),
      maxKeyBytes: this.#maxKeyBytes,
    };
  }

  #resolve(all: readonly Registered[] | undefined): Indexes {
    if (all === undefined)
      throw new KvError(
        'INVALID_ARGUMENT',
        `the key "indexes" of the collection ${this.#keys.name} is no list of indexes: delete it, and call ready()`,
      );
    const paths = this.#isTool ? new SharedPaths() : { byFields };
    const live = all.filter(isLive).map((one): LiveIndex => {
      const { name, unique, digests } = one;
      const [fields, own] = [fieldsOf(one), this.declared.get(name)];
      const isDeclared = isDeclaredAs(one, own);
      const by = isDeclared ? own!.by : fields && paths.byFields(fields);
      const computable = by && this.computable({ name, unique, fields, by });
      const pending = this.#keys.key('pending', name);
      const isReady = one.state === 'ready';
      const needsEntries = (unique && isReady) || (fields === undefined && !one.marks);
      const hasNewFunction =
        isDeclared && fields === undefined && !digests?.includes(digestOfFunction(own!.by));
      return {
        name,
        unique,
        fields,
        isReady,
        isDeclared,
        digests,
        hasNewFunction,
        needsEntries,
        computable,
        pending,
      };
    });
    const isComplete = (own: Declaration): boolean =>
      all.some((one) => one.name === own.name && !this.needsMarksNote(one));
    const isConflicting = ({ name, isReady, isDeclared, needsEntries, computable }: LiveIndex): boolean =>
      !isDeclared &&
      ((needsEntries && computable === undefined) || (isReady && this.declared.get(name)?.unique === true));
    const blocking = live.find(isConflicting);
    const conflicting = blocking && all.find(({ name }) => name === blocking.name);
    return { all, live, isIncomplete: ![...this.declared.values()].every(isComplete), conflicting };
  }

  needsMarksNote(one: Registered): boolean {
    return (
      isLive(one) && one.computed === true && !one.marks && isDeclaredAs(one, this.declared.get(one.name))
    );
  }

  /** The error for a program that lacks an index, or declares it differently. */
  mismatch(one: Registered): KvError {
    const collection = this.#keys.name;
    const source = fieldsOf(one) === undefined ? 'with by' : `on ${fieldsOf(one)!.join(', ')}`;
    const problem = this.declared.has(one.name)
      ? 'declares differently: give the new one another name'
      : 'does not declare: declare it';
    return new KvError(
      'INVALID_ARGUMENT',
      `${collection} has the ${one.unique ? 'unique' : 'plain'} index ${one.name} ${source}, which this program ${problem}, or call dropIndex`,
      { details: { reason: 'unknownIndex', collection, index: one.name } },
    );
  }
}

const EMPTY_LIST = Buffer.from('[]');
