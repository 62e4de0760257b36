/**
 * Reads from a schema whether its output can have a field. An index on a misspelt field would stay empty, and
 * would not enforce `unique`.
 *
 * The source is Standard Schema's JSON Schema. Valibot, zod/mini and zod 3 offer none, and zod runs the
 * application's defaults and fallbacks to build one, so these libraries are read by their definitions.
 *
 * Invariant: the answer is `no` only if every part of the schema along the path is understood.
 */
import { invalidArgument } from '../../foundation/errors.ts';
import { fieldsOf, propertyOf } from '../../foundation/is_object.ts';
import { type Definition, fieldOf } from './indexes.ts';
import type { StandardSchema } from './types.ts';

export type Schemas = { readonly [Name in 'schema' | 'stored']: StandardSchema | undefined };
type Names = readonly string[];

/** One level of a schema. Its parts are schemas of the same library, or `ANY` or `OPAQUE`. */
interface Level {
  readonly fields?: unknown;
  /** For every name that `fields` lacks. */
  readonly rest?: unknown;
  readonly items?: readonly unknown[];
  /** The output may come from any of these. */
  readonly options?: readonly unknown[];
}

const [ANY, OPAQUE] = [Symbol('any value'), Symbol('an unknown form')];
const UNKNOWN: Level = { options: [OPAQUE] };
/** A list may contain itself. */
const MAX_STEPS = 10_000;
const SCALAR = /^(string|number|boolean|bigint|date|literal|enum|picklist|null|undefined)$/;
/** Valibot's transformations that add no field. */
const KEEPS_FIELDS = /^(readonly|brand|flavor|sort_items|filter_items)$/;
const OF_LIST = /^(length|\d+)$/;

const listOf = (...parts: unknown[]): unknown[] => parts.flat().filter((part) => part != null);

function zodLevel(node: unknown): Level {
  const def = fieldsOf(propertyOf(propertyOf(node, '_zod'), 'def') ?? propertyOf(node, '_def'));
  const type = String(def['typeName'] ?? def['type'])
    .replace(/^Zod/, '')
    .toLowerCase();
  const inner = def['innerType'] ?? def['schema'];
  if (SCALAR.test(type)) return {};
  if (listOf(def['checks']).some((one) => ['_zod', 'def', 'check'].reduce(propertyOf, one) === 'overwrite'))
    return UNKNOWN;
  switch (type) {
    case 'any':
    case 'unknown':
      return { options: [ANY] };
    case 'object':
      return {
        fields: def['typeName'] ? propertyOf(node, 'shape') : def['shape'],
        rest: def['unknownKeys'] === 'passthrough' ? ANY : def['catchall'],
      };
    case 'record':
      return { rest: def['mode'] === 'loose' ? ANY : def['valueType'] };
    case 'array':
      return { items: [def['element'] ?? def['type']] };
    case 'tuple':
      return { items: listOf(def['items'], def['rest']) };
    case 'union':
    case 'discriminatedunion':
    case 'intersection':
      return { options: listOf(def['options'], def['left'], def['right']) };
    case 'lazy':
      return { options: [(def['getter'] as () => unknown)()] };
    case 'pipe':
    case 'pipeline':
      return { options: propertyOf(def['out'], 'type') === 'transform' ? [def['in'], OPAQUE] : [def['out']] };
    case 'effects':
      return { options: propertyOf(def['effect'], 'type') === 'transform' ? [inner, OPAQUE] : [inner] };
    default:
      return inner === undefined ? UNKNOWN : { options: [inner] };
  }
}

function valibotLevel(node: unknown): Level {
  const { type, pipe, entries, rest, value, item, items, options, wrapped } = fieldsOf(node);
  if (Array.isArray(pipe)) {
    const steps = pipe.map(fieldsOf);
    const last = steps.findLastIndex(({ kind }) => kind === 'schema');
    const transforms = steps
      .slice(last)
      .some(({ kind, type }) => kind === 'transformation' && !KEEPS_FIELDS.test(String(type)));
    return { options: transforms ? [pipe[last], OPAQUE] : [pipe[last]] };
  }
  if (SCALAR.test(String(type))) return {};
  if (type === 'any' || type === 'unknown') return { options: [ANY] };
  if (type === 'record') return { rest: value };
  const others = String(type).startsWith('loose_') ? ANY : rest;
  if (entries) return { fields: entries, rest: others };
  if (item ?? items) return { items: listOf(item, items, others) };
  return (options ?? wrapped) ? { options: listOf(options, wrapped) } : UNKNOWN;
}

function jsonLevel(node: unknown, root: unknown): Level {
  const json = fieldsOf(node);
  const { $ref, type = ['object', 'array'], properties, additionalProperties = ANY, items = ANY } = json;
  const target = typeof $ref === 'string' && /^#(\/|$)/.test($ref) ? $ref.split('/').slice(1) : undefined;
  const options = listOf(json['anyOf'], json['oneOf'], json['allOf'], target?.reduce(propertyOf, root));
  // The keywords beside these can only narrow the result.
  if (options.length > 0) return { options };
  const rest = json['patternProperties'] ? ANY : additionalProperties;
  return {
    ...(listOf(type).includes('object') && { fields: properties, rest }),
    ...(listOf(type).includes('array') && { items: listOf(json['prefixItems'], items) }),
  };
}

/** Returns a schema's root, and the function that reads its levels. */
function readerOf(schema: StandardSchema): readonly [unknown, (node: unknown) => Level] {
  const standard = schema['~standard'];
  if ('_zod' in schema || (standard.vendor === 'zod' && '_def' in schema)) return [schema, zodLevel];
  if (standard.vendor === 'valibot' && 'kind' in schema) return [schema, valibotLevel];
  const converter = propertyOf(standard, 'jsonSchema') as { output(options: object): unknown } | undefined;
  const root = converter?.output({ target: 'draft-2020-12' }) ?? OPAQUE;
  return [root, (node) => jsonLevel(node, root)];
}

/** Strict objects have such a schema for their other fields. */
const isNever = (node: unknown): boolean =>
  node === false ||
  propertyOf(node, 'type') === 'never' ||
  propertyOf(propertyOf(node, '_def'), 'typeName') === 'ZodNever';

/** Follows a path as `byFields` does. A transform is `unknown`, unless its input has the field. */
export function hasField(schema: StandardSchema, path: Names): 'yes' | 'no' | 'unknown' {
  try {
    const [root, levelOf] = readerOf(schema);
    const steps: (readonly [unknown, Names])[] = [[root, path]];
    let isOpaque = false;
    for (const [node, names] of steps) {
      if (isNever(node)) continue;
      if (node === ANY || names.length === 0) return 'yes';
      if (steps.length > MAX_STEPS) return 'unknown';
      isOpaque ||= node === OPAQUE;
      const { fields, rest, items = [], options = [] } = node === OPAQUE ? {} : levelOf(node);
      const field = fieldOf(fields, names[0]!) ?? rest;
      if (field !== undefined) steps.push([field, names.slice(1)]);
      for (const part of [...options, ...items]) steps.push([part, names]);
      // The fields of a list's items are a list too, so any later name may be its length or a position.
      const at = names.findIndex((name) => OF_LIST.test(name));
      for (const item of at < 0 ? [] : items)
        steps.push([item, names[at] === 'length' ? names.slice(0, at) : names.toSpliced(at, 1)]);
    }
    return isOpaque ? 'unknown' : 'no';
  } catch {
    // JSON Schema cannot describe the output, or a getter names a schema that is defined later.
    return 'unknown';
  }
}

/** @throws KvError INVALID_ARGUMENT if no record can have a field of an index */
export function checkIndexFields({ schema, stored }: Schemas, indexes: Iterable<Definition>): void {
  const form = stored ?? schema;
  if (form === undefined) return;
  for (const { name, fields = [] } of indexes)
    for (const field of fields) {
      const path = field.split('.');
      if (hasField(form, path) !== 'no' || (stored && schema && hasField(schema, path) === 'yes')) continue;
      const source = stored ? 'the option stored' : 'the schema';
      throw invalidArgument(
        `the index ${name} is on the field ${field}, which ${source} lacks: correct the name, or add the field`,
      );
    }
}
