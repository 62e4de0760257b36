/**
 * Shows whether a schema takes notice of given fields, by passes on copies of a record.
 *
 * Most passes compare a field with its "twin": a field of the same value whose name has a space added. No
 * schema names a twin, and a function that selects fields by prefix, order or value treats both alike.
 */
import { isPlain } from '../../client/rich_codec.ts';
import { declaredAt, outputOfStage } from './declared_parts.ts';
import {
  agrees,
  groupsOf,
  isSame,
  keyOf,
  type Path,
  partAt,
  patternOf,
  withObjects,
  withoutFields,
  withParts,
} from './record_parts.ts';
import { outputOf, type Run, refusedIn, tryRun } from './schema_runs.ts';

import type { StandardSchema } from './types.ts';

type Located = { readonly path: Path };

/** Bounds the search among the fields of one record. Those that it does not reach count as used. */
const MAX_TRIALS = 128;

export const parentOf = ({ path }: Located): Path => path.slice(0, -1);
/** Promises, JSON and checks of an object's type ask every object for these. */
const isGeneric = (name: string | symbol): boolean =>
  typeof name === 'symbol' || name === 'then' || name === 'toJSON' || name in Object.prototype;

/** @param onRead Gets the name of a field, and the kind of access. */
function watched(object: object, onRead: (name: string, kind: string) => void, onList: () => void): object {
  const noting =
    <T>(read: (target: object, name: string | symbol) => T) =>
    (target: object, name: string | symbol): T => {
      if (!isGeneric(name)) onRead(String(name), read.name);
      return read(target, name);
    };
  return new Proxy(object, {
    get: noting(Reflect.get),
    has: noting(Reflect.has),
    deleteProperty: noting(Reflect.deleteProperty),
    getOwnPropertyDescriptor: noting(Reflect.getOwnPropertyDescriptor),
    ownKeys(target) {
      onList();
      return Reflect.ownKeys(target);
    },
  });
}

/**
 * Watches one pass. It asks for the `named` fields, or for a field within them, by name. It lists the objects
 * of the `listed` ones, and may go on with a copy that nothing watches.
 */
export async function readsOf<Field extends Located>(run: Run, value: unknown, fields: readonly Field[]) {
  const [named, listed] = [new Set<Field>(), new Set<Field>()];
  /** The accesses to each field, and to its twin. */
  const pairs = new Map<Field, [string[], string[]]>();
  const watchedValue = (part: unknown, field: Field): unknown => {
    if (!isPlain(part)) return part;
    let isListed = false;
    return watched(
      { ...part },
      () => isListed || named.add(field),
      () => {
        isListed = true;
      },
    );
  };
  const probe = withObjects(value, fields, (object, own) => {
    const reads = new Map<string, string[]>();
    const added = own.flatMap((field) => {
      const name = String(field.path.at(-1));
      const pair: [string[], string[]] = [[], []];
      pairs.set(field, pair);
      reads.set(name, pair[0]).set(`${name} `, pair[1]);
      return [
        [name, watchedValue(object[name], field)],
        [`${name} `, object[name]],
      ];
    });
    return watched(
      { ...object, ...Object.fromEntries(added) },
      (name, kind) => reads.get(name)?.push(kind),
      () => {
        for (const field of own) listed.add(field);
      },
    );
  });
  // A function that throws, as `structuredClone` does on a proxy, has shown nothing.
  await run(probe).catch(() => {
    for (const field of fields) listed.add(field);
  });
  for (const [field, [own, twin]] of pairs) if (!isSame(own, twin)) named.add(field);
  return { named, listed };
}

/** Returns the members of the groups for which `change` leaves the schema's result as it is. */
async function withoutEffect<Field>(
  run: Run,
  value: unknown,
  groups: ReadonlyMap<unknown, Field[]>,
  change: (some: Field[]) => unknown,
): Promise<Field[]> {
  if (groups.size === 0) return [];
  const resultFor = async (one: unknown): Promise<unknown> => {
    const result = await tryRun(run, one);
    return { output: outputOf(result), refused: [...refusedIn(result)].join() };
  };
  let last = await resultFor(value);
  let trials = 0;
  async function search(some: Field[][]): Promise<Field[]> {
    if (++trials > MAX_TRIALS) return [];
    const [first, found] = [last, await resultFor(change(some.flat()))];
    if (!isSame(found, first)) last = await resultFor(value);
    if (agrees(found, first, last)) return some.flat();
    const half = some.length >> 1;
    return half === 0 ? [] : [...(await search(some.slice(0, half))), ...(await search(some.slice(half)))];
  }
  return search([...groups.values()]);
}

const byName = <Field extends Located>(fields: readonly Field[]) =>
  groupsOf(fields, ({ path }) => path.at(-1));

/** Returns the fields without which the schema gives the same result. */
export const needlessAmong = <Field extends Located>(run: Run, value: unknown, fields: readonly Field[]) =>
  withoutEffect(run, value, byName(fields), (some) => withoutFields(value, some));

/** Returns the fields that the schema strips whatever their names and values are, and does not use. */
export async function ignoredAmong<Field extends Located>(
  run: Run,
  value: unknown,
  fields: readonly Field[],
): Promise<Field[]> {
  // Twins on both sides show a cap on the number of fields, from either end.
  const withTwins = (object: object): object =>
    Object.fromEntries(
      Object.entries(object).flatMap(([name, part]) =>
        [` ${name}`, name, `${name} `].map((one) => [one, part]),
      ),
    );
  const places = groupsOf(fields, (field) => patternOf(parentOf(field)));
  const stripped = await withoutEffect(run, value, places, (some) => withObjects(value, some, withTwins));
  const needless = await needlessAmong(run, value, stripped);
  // An object without a prototype can be cloned, but neither coerced nor compared.
  return withoutEffect(run, value, byName(needless), (some) =>
    withParts(
      value,
      some.map(({ path }) => [path, Object.create(null)]),
    ),
  );
}

/** Returns the fields that a stage of a pipe removes by name, before a later one would strip them anyway. */
export async function removedByStages<Field extends Located>(
  schema: StandardSchema,
  value: unknown,
  fields: readonly Field[],
): Promise<Set<Field>> {
  const removed = new Set<Field>();
  const twinOf = (path: Path): Path => [...path.slice(0, -1), `${path.at(-1)} `];
  const below = fields.flatMap((field) =>
    field.path.map((_, depth) => ({
      field,
      place: field.path.slice(0, depth),
      path: field.path.slice(depth),
    })),
  );
  for (const some of groupsOf(below, ({ place }) => keyOf(place)).values()) {
    const { place } = some[0]!;
    const part = partAt(value, place);
    for (const { stages } of declaredAt(schema, place)) {
      if (stages.length === 0) continue;
      let made = withParts(
        part,
        some.map(({ path }) => [twinOf(path), partAt(part, path)]),
      );
      for (const stage of stages.slice(0, -1)) {
        made = await outputOfStage(stage, made);
        for (const { field, path } of some)
          if (partAt(made, path) === undefined && partAt(made, twinOf(path)) !== undefined)
            removed.add(field);
      }
    }
  }
  return removed;
}
