/**
 * Reads from the definition of a zod 4 or Valibot schema what no pass can show: that an object names a field
 * and accepts anything there, or that a place has a fallback. Standard Schema has no such call, so the
 * schemas of other libraries declare nothing here.
 *
 * A function within a schema is taken to leave every part in its place.
 */
import { propertyOf } from '../../foundation/is_object.ts';
import { fieldOf } from './indexes.ts';
import { isSame, type Name, type Path } from './record_parts.ts';
import { outputOf, type Run, tryRun, validate } from './schema_runs.ts';
import type { StandardSchema } from './types.ts';

/** One of the schemas that apply to a place in a record. */
export interface Declared {
  readonly schema: StandardSchema;
  /** The schemas of an object's fields, or of a tuple's items. */
  readonly named: unknown;
  /** The schema of all other parts. */
  readonly others: unknown;
  readonly isOpen: boolean;
  readonly hasFallback: boolean;
  /** What it wraps, joins or chooses from. */
  readonly inner: readonly unknown[];
  /** The stages of a pipe, in their order. */
  readonly stages: readonly unknown[];
}

const ZOD_INNER = ['innerType', 'left', 'right', 'options'];
const VALIBOT_INNER = ['wrapped', 'options'];
const described = new WeakMap<object, Declared | undefined>();

function describe(schema: StandardSchema): Declared | undefined {
  const zod = propertyOf(propertyOf(schema, '_zod'), 'def');
  if (zod === undefined && propertyOf(schema, 'kind') !== 'schema') return undefined;
  const of = (name: string): unknown => propertyOf(zod ?? schema, name);
  const getter = of('getter');
  const others = zod
    ? (of('catchall') ?? of('element') ?? of('valueType') ?? of('rest'))
    : (of('rest') ?? of('item') ?? of('value'));
  return {
    schema,
    named: of('shape') ?? of('entries') ?? of('items'),
    others,
    isOpen: Boolean(others) || of('type') === 'loose_object',
    hasFallback: zod ? of('type') === 'catch' : 'fallback' in schema,
    stages: (zod ? ['in', 'out'] : ['pipe']).flatMap((name) => of(name) ?? []),
    inner: [
      ...(zod ? ZOD_INNER : VALIBOT_INNER).flatMap(of),
      // Valibot may pass the value to the getter of a lazy schema.
      typeof getter === 'function' && getter.length === 0 ? getter() : undefined,
    ],
  };
}

/** @param stagesOf Selects the stages of a pipe. */
function expanded(schemas: readonly unknown[], stagesOf = ({ stages }: Declared) => stages): Declared[] {
  const [all, found] = [new Set(schemas), [] as Declared[]];
  for (const schema of all) {
    if (propertyOf(schema, '~standard') === undefined) continue;
    const own = schema as StandardSchema;
    if (!described.has(own)) described.set(own, describe(own));
    const one = described.get(own);
    if (one === undefined) continue;
    found.push(one);
    for (const inner of [...one.inner, ...stagesOf(one)]) all.add(inner);
  }
  return found;
}

export const declaredBelow = (parents: readonly Declared[], name: Name): Declared[] =>
  expanded(parents.map(({ named, others }) => fieldOf(named, name) ?? others));

/** Lists the schemas that may apply to a place, those of all options of a union included. */
export const declaredAt = (schema: StandardSchema, path: Path): Declared[] =>
  path.reduce(declaredBelow, expanded([schema]));

export const hasParts = ({ named, isOpen }: Declared): boolean => named !== undefined || isOpen;
export const checksParts = (stage: unknown): boolean => expanded([stage]).some(hasParts);

/** Like `declaredAt`, but ends each pipe at the first stage that checks the parts of its input. */
export const inputSchemasOf = (schemas: readonly unknown[]): Declared[] =>
  expanded(schemas, ({ stages }) => stages.slice(0, stages.findIndex(checksParts) + 1));

/** Whether a function gets the value before any schema checks its parts, as with `z.preprocess`. */
export const isPreprocess = ({ stages }: Declared): boolean => stages.findIndex(checksParts) > 0;

/** Whether a pipe has a function without parameters, such as `() => null`, which erases on purpose. */
export const ignoresInput = ({ stages }: Declared): boolean =>
  stages.some((stage) => {
    const zod = propertyOf(propertyOf(stage, '_zod'), 'def');
    const convert = propertyOf(zod, 'transform') ?? propertyOf(stage, 'operation');
    return typeof convert === 'function' && convert.length === 0;
  });

/** Returns the output of one schema or one step of Valibot's pipe, and undefined if it refuses the value. */
export async function outputOfStage(stage: unknown, value: unknown): Promise<unknown> {
  const operation = propertyOf(stage, 'operation');
  const run: Run = async (one) =>
    propertyOf(stage, '~standard') !== undefined
      ? validate(stage as StandardSchema, one)
      : { value: typeof operation === 'function' ? await operation(one) : one };
  return outputOf(await tryRun(run, value));
}

/** Whether a place has schemas of its own, and none of them changes the value. */
export async function passesUnchanged(schema: StandardSchema, path: Path, value: unknown): Promise<boolean> {
  const declared = declaredAt(schema, path);
  for (const one of declared) if (!isSame(await outputOfStage(one.schema, value), value)) return false;
  return declared.length > 0;
}
