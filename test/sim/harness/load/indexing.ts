/**
 * Workload for index_check.ts. Three releases of an application change the records of one collection, some of
 * which expire. They add, rename and drop indexes, fail to add unique ones, and roll back. Between their
 * writes an operator imports an earlier export, or undoes the changes since.
 *
 * Audits compare an index with the records of the same snapshot, through the collection's finds and also in
 * the stored keys, because a find hides stale entries.
 */

import { restorePrefix } from '../../../../src/backup/restore_prefix.ts';
import { wrapChannel } from '../../../../src/client/channel_wrappers.ts';
import { jsonCodec } from '../../../../src/client/codecs.ts';
import { internalsOf } from '../../../../src/client/internals.ts';
import { decodeTuple, encodeTuple } from '../../../../src/client/requests/tuples.ts';
import type { Channel } from '../../../../src/client/types/channel.ts';
import type { KeyEntry, Store, Tuple } from '../../../../src/client/types/store_types.ts';
import { KvError } from '../../../../src/foundation/errors.ts';
import { fieldsOf } from '../../../../src/foundation/is_object.ts';
import { userKey } from '../../../../src/kv/model/keyspace.ts';
import { FULL } from '../../../../src/layers/collections/context.ts';
import { type Collection, collection, type IndexOptions } from '../../../../src/layers/collections.ts';
import type { SeededRandom } from '../../../../src/sim/core/seeded_random.ts';
import { RecordWriter } from '../../../../src/transfer/record_writer.ts';
import { decodeCommand } from '../../../../src/wire/commands/command_codec.ts';
import { APPLICATION_PREFIX } from '../events/observations.ts';
import type { ApplicationRecord } from '../guarantees/application_check.ts';
import type { IndexEntry } from '../guarantees/index_check.ts';

interface User {
  readonly email: string;
  readonly nick: string;
  readonly code: string;
  readonly city: string;
  readonly tags: readonly string[];
}
/** The declaration, and the values that it stands for. */
type Index = readonly [IndexOptions<User>, (user: User) => readonly (readonly string[])[]];

const IDS = 10;
const TAGS = ['red', 'green', 'blue'];
const tagsOf = ({ tags }: User): string[][] => tags.map((tag) => [tag]);
const INDEXES = {
  email: [{ unique: true }, ({ email }) => [[email]]],
  city: [{}, ({ city }) => [[city]]],
  tag: [{ by: ({ tags }) => tags }, tagsOf],
  town: [{ fields: ['city'] }, ({ city }) => [[city]]],
  label: [{ by: ({ tags }) => tags }, tagsOf],
  nick: [{ unique: true }, ({ nick }) => [[nick]]],
  home: [{ fields: ['city', 'email'], unique: true }, ({ city, email }) => [[city, email]]],
  code: [{ by: ({ code }) => code.toUpperCase(), unique: true }, ({ code }) => [[code.toUpperCase()]]],
  pair: [
    { by: ({ city, tags }) => tags.map((tag) => [city, tag]) },
    ({ city, tags }) => tags.map((tag) => [city, tag]),
  ],
} as const satisfies Record<string, Index>;
type IndexName = keyof typeof INDEXES;
const RELEASES: readonly (readonly IndexName[])[] = [
  ['email', 'city', 'tag'],
  ['email', 'town', 'label', 'nick', 'home'],
  ['email', 'town', 'tag', 'code', 'pair'],
];
const COLLECTION = ['collection', 'users'];
const PREFIX = Buffer.concat([Buffer.from(APPLICATION_PREFIX), encodeTuple(COLLECTION)]);

const isUnique = (index: IndexName): boolean => 'unique' in INDEXES[index][0];
const entriesOf = (index: IndexName, id: unknown, user: User): IndexEntry[] =>
  INDEXES[index][1](user).map((parts) => ({ value: parts.join(), id: String(id) }));

const tupleOf = (key: Uint8Array): Tuple =>
  decodeTuple(userKey(key).subarray(APPLICATION_PREFIX.length)) ?? [];

/** Notes the two kinds of write that may leave entries without a mark (rules.ts). */
export function notingUnmarked(channel: Channel, record: ApplicationRecord): Channel {
  return wrapChannel(channel, {
    write(bytes, options, decoded) {
      const result = channel.write(bytes, options, decoded);
      const command = decoded ?? decodeCommand(bytes);
      if (command.type !== 'txn') return result;
      const keysOf = (type: 'put' | 'delete', section: string): Tuple[] =>
        command.success
          .flatMap((operation) => (operation.type === type ? [tupleOf(operation.key)] : []))
          .filter((key) => key[2] === section);
      const hasNoRegistry = command.compares.some(
        ({ key, number }) => number === 0 && tupleOf(key)[2] === 'indexes',
      );
      if (hasNoRegistry && keysOf('put', 'indexes').length === 0)
        for (const key of keysOf('put', 'index')) record.copiedEntries.add(key.join());
      const note = (outcome: unknown): void => {
        if (!FULL.some((code) => code === fieldsOf(outcome)['code'])) return;
        for (const key of keysOf('delete', 'record')) record.deletedWhenFull.add(String(key[3]));
      };
      // A refusal is a result if it was logged, and otherwise an error.
      Promise.resolve(result).then(note, note);
      return result;
    },
  });
}

/** No release changes a `by`, so a report of such a change fails the run, which a KvError would not. */
export function rethrowFalseAlarm(error: unknown): never {
  const isFalseAlarm = error instanceof KvError && error.details['reason'] === 'changedIndex';
  throw isFalseAlarm ? new Error(error.message, { cause: error }) : error;
}

export class Indexing {
  readonly #store: Store;
  readonly #view: Store<unknown, unknown, Tuple>;
  readonly #random: SeededRandom;
  readonly #record: ApplicationRecord;
  #declared: readonly IndexName[] = [];
  #users!: Collection<User>;
  #export: readonly KeyEntry[] = [];

  constructor(store: Store, random: SeededRandom, record: ApplicationRecord) {
    this.#store = store;
    this.#view = store.withPrefix(APPLICATION_PREFIX).withCodec(jsonCodec<unknown>()).withTupleKeys();
    this.#random = random;
    this.#record = record;
    this.#start(RELEASES[0]!);
  }

  #start(declared: readonly IndexName[]): void {
    const indexes = Object.fromEntries(declared.map((name) => [name, INDEXES[name][0]]));
    this.#declared = declared;
    this.#users = collection<User>(this.#view, 'users', { indexes });
  }

  /** @throws KvError if the write fails */
  async write(): Promise<void> {
    const random = this.#random;
    const users = this.#users;
    const call = { timeoutMs: random.int(200, 3_000) };
    const id = random.int(1, IDS);
    const user = this.#drawUser();
    const chance = random.next();
    if (chance < 0.2) return this.#operate(chance / 0.2, call);
    if (chance < 0.47) await users.put(id, user, { ...call, ifAbsent: random.chance(0.2) });
    else if (chance < 0.57) await users.put(id, user, { ...call, ttlMs: random.int(100, 1_500) });
    else if (chance < 0.77)
      await users.update(id, (old) => ({ ...user, email: old?.email ?? user.email }), call);
    else if (chance < 0.9) await users.delete(id, call);
    else {
      // Moves a record, and with it its unique values.
      const to = random.int(1, IDS);
      await this.#view.transaction(async (tx) => {
        const moved = (await users.in(tx).get(id)) ?? user;
        await users.in(tx).delete(id);
        await users.in(tx).put(to, moved);
      }, call);
    }
    this.#record.recordWrites++;
  }

  async #operate(chance: number, call: { readonly timeoutMs: number }): Promise<void> {
    const [store, random, record] = [this.#store, this.#random, this.#record];
    const { clock } = internalsOf(store).core.ports;
    const entries = this.#export;
    if (chance < 0.35) {
      const before = this.#declared;
      this.#start(random.pick(RELEASES));
      await this.#users.ready(call).catch((error: unknown) => {
        this.#start(before);
        record.rollbacks++;
        throw error;
      });
      record.deploys++;
    } else if (chance < 0.5) {
      // The unique function refuses the other releases until it is dropped.
      await this.#users.dropIndex(
        random.chance(0.4) ? 'code' : random.pick(Object.keys(INDEXES).slice(1)),
        call,
      );
    } else if (chance < 0.52) await this.#users.drop(call);
    else if (chance < 0.65 || entries.length === 0)
      this.#export = (await store.range({ prefix: PREFIX })).entries;
    else if (chance < 0.82) {
      const options = {
        overwrite: random.chance(0.5),
        nowMs: async () => clock.wallMs(),
        onProgress: () => undefined,
      };
      await new RecordWriter(store, options).write(streamOf([entries]));
      record.importsAndUndos++;
    } else {
      const mode = random.pick(['missing', 'replace', 'exact'] as const);
      await restorePrefix({ store, clock, prefix: PREFIX, past: () => streamOf(entries), mode });
      record.importsAndUndos++;
    }
  }

  /** @throws KvError if a read fails */
  audit(): Promise<void> {
    return this.#random.chance(0.4) ? this.auditKeys() : this.#auditFind();
  }

  async auditKeys(): Promise<void> {
    const { revision, entries } = await this.#view.range({ prefix: COLLECTION });
    const below = (kind: string): KeyEntry<unknown, Tuple>[] => entries.filter(({ key }) => key[2] === kind);
    const registry = (below('indexes')[0]?.value ?? []) as { name: IndexName; state: string }[];
    for (const { name: index } of registry.filter(({ state }) => state === 'ready')) {
      const unique = isUnique(index);
      const ofRecords = below('record').flatMap(({ key, value }) => entriesOf(index, key[3], value as User));
      const inIndex = below('index').flatMap(({ key, value, expiresAtMs }) => {
        const entry = { value: key.slice(4, unique ? undefined : -1).join(), id: String(value) };
        // An entry that expires may outlive its record briefly (indexes.ts).
        const mayStay = expiresAtMs !== undefined || this.#record.copiedEntries.has(key.join());
        const isImplied = ofRecords.some((one) => one.value === entry.value && one.id === entry.id);
        return key[3] === index && (isImplied || !mayStay) ? [entry] : [];
      });
      const marked = below('pending').flatMap(({ key }) =>
        key[3] === index && key.length > 4 ? String(key[4]) : [],
      );
      this.#record.audits.push({
        index,
        unique,
        source: `the keys at revision ${revision}`,
        ofRecords,
        inIndex,
        marked,
        unmarked: 'by' in INDEXES[index][0] ? [...this.#record.deletedWhenFull] : [],
      });
    }
  }

  async #auditFind(): Promise<void> {
    const users = this.#users;
    const index = this.#random.pick(this.#declared);
    const [all, found] = await this.#view.transaction(
      async (tx) => [await users.in(tx).list(), await users.in(tx).findRange(index)] as const,
      { timeoutMs: 3_000 },
    );
    // A record is found once, whatever number of values it has. A repetition counts as a stale entry.
    const ofRecords = all.entries.flatMap(({ id, value }) => entriesOf(index, id, value).slice(0, 1));
    const inIndex = found.entries.map(
      ({ id, value }) => entriesOf(index, id, value)[0] ?? { value: 'none', id: String(id) },
    );
    this.#record.audits.push({ index, unique: isUnique(index), source: 'a find', ofRecords, inIndex });
  }

  #drawUser(): User {
    const random = this.#random;
    return {
      email: `e${random.int(1, 24)}`,
      nick: `n${random.int(1, 24)}`,
      code: `${random.pick(['c', 'C'])}${random.int(1, 40)}`,
      city: random.pick(['Oslo', 'Rome', 'Riga']),
      tags: TAGS.filter(() => random.chance(0.4)),
    };
  }
}

async function* streamOf<T>(items: readonly T[]): AsyncGenerator<T> {
  yield* items;
}
