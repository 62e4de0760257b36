/**
 * Workload for index_check.ts: changes the records of a collection, some of which expire, and at times drops
 * an index and fills it again while others write.
 *
 * Audits compare an index with the records of the same snapshot, through the collection's finds and also in
 * the stored keys, because a find hides stale entries.
 */
import { collection } from '../../application/collections.ts';
import { jsonCodec } from '../../client/codecs.ts';
import type { KeyEntry, Store, Tuple } from '../../client/types/store_types.ts';
import type { SeededRandom } from '../core/seeded_random.ts';
import type { ApplicationRecord } from '../history/guarantees/application_check.ts';
import type { IndexEntry } from '../history/guarantees/index_check.ts';
import type { TextStore } from './transacting.ts';

interface User {
  readonly email: string;
  readonly city: string;
  readonly tags: readonly string[];
}

const IDS = 10;
const EMAILS = 24;
const TAGS = ['red', 'green', 'blue'];
const INDEXES = ['email', 'city', 'tag'] as const;
type IndexName = (typeof INDEXES)[number];

const usersOf = (view: TextStore) =>
  collection<User, User, IndexName>(view, 'users', {
    indexes: { email: { unique: true }, city: {}, tag: { by: (user) => user.tags } },
  });
const entriesOf = (index: IndexName, id: unknown, user: User): IndexEntry[] =>
  (index === 'tag' ? user.tags : [user[index]]).map((value) => ({ value, id: String(id) }));

export class Indexing {
  readonly #view: Store<unknown, unknown, Tuple>;
  readonly #users: ReturnType<typeof usersOf>;
  readonly #random: SeededRandom;
  readonly #record: ApplicationRecord;

  constructor(view: TextStore, random: SeededRandom, record: ApplicationRecord) {
    this.#view = view.withCodec(jsonCodec<unknown>()).withTupleKeys();
    this.#users = usersOf(view);
    this.#random = random;
    this.#record = record;
  }

  /** @throws KvError if the write fails */
  async write(): Promise<void> {
    const random = this.#random;
    const users = this.#users;
    const call = { timeoutMs: random.int(200, 3_000) };
    const id = random.int(1, IDS);
    const user = this.#drawUser();
    const chance = random.next();
    if (chance < 0.03) {
      // The unique index stays, because without it two records may take the same value.
      await users.dropIndex(random.pick(['city', 'tag']), call);
      return users.ready(call);
    }
    if (chance < 0.35) await users.put(id, user, { ...call, ifAbsent: random.chance(0.2) });
    else if (chance < 0.5) await users.put(id, user, { ...call, ttlMs: random.int(100, 1_500) });
    else if (chance < 0.75)
      await users.update(id, (old) => ({ ...user, email: old?.email ?? user.email }), call);
    else if (chance < 0.87) await users.delete(id, call);
    else {
      // Moves a record, and with it a unique value.
      const to = random.int(1, IDS);
      await this.#view.transaction(async (tx) => {
        const moved = (await users.in(tx).get(id)) ?? user;
        await users.in(tx).delete(id);
        await users.in(tx).put(to, moved);
      }, call);
    }
    this.#record.recordWrites++;
  }

  /** @throws KvError if a read fails */
  audit(): Promise<void> {
    return this.#random.chance(0.5) ? this.auditKeys() : this.#auditFind();
  }

  async auditKeys(): Promise<void> {
    const { revision, entries } = await this.#view.range({ prefix: ['collection', 'users'] });
    const below = (kind: string): KeyEntry<unknown, Tuple>[] => entries.filter(({ key }) => key[2] === kind);
    const registry = (below('indexes')[0]?.value ?? []) as { name: IndexName; state: string }[];
    for (const { name: index } of registry.filter(({ state }) => state === 'ready')) {
      const ofRecords = below('record').flatMap(({ key, value }) => entriesOf(index, key[3], value as User));
      const inIndex = below('index').flatMap(({ key, value, expiresAtMs }) => {
        const entry = { value: String(key[4]), id: String(value) };
        // An entry that expires may outlive its record briefly (collection_entries.ts).
        const isImplied = ofRecords.some((one) => one.value === entry.value && one.id === entry.id);
        return key[3] === index && (isImplied || expiresAtMs === undefined) ? [entry] : [];
      });
      const source = `the keys at revision ${revision}`;
      this.#record.audits.push({ index, unique: index === 'email', source, ofRecords, inIndex });
    }
  }

  async #auditFind(): Promise<void> {
    const index = this.#random.pick(INDEXES);
    const value = entriesOf(index, 0, this.#drawUser())[0]?.value ?? 'none';
    const [all, found] = await this.#view.transaction(
      async (tx) => [await this.#users.in(tx).list(), await this.#users.in(tx).find(index, value)] as const,
      { timeoutMs: 3_000 },
    );
    this.#record.audits.push({
      index,
      unique: index === 'email',
      source: `a find of ${value}`,
      ofRecords: all.entries
        .flatMap((one) => entriesOf(index, one.id, one.value))
        .filter((entry) => entry.value === value),
      inIndex: found.entries.map(({ id }) => ({ value, id: String(id) })),
    });
  }

  #drawUser(): User {
    const random = this.#random;
    const tags = TAGS.filter(() => random.chance(0.4));
    return { email: `e${random.int(1, EMAILS)}`, city: random.pick(['Oslo', 'Rome', 'Riga']), tags };
  }
}
