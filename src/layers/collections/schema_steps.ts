/**
 * Reads from a schema's definition whether it can remove a field that it knows. In its output, such a field
 * looks like an unknown one, which a migration would delete from every record.
 */
import { isObject, propertyOf } from '../../foundation/is_object.ts';
import type { StandardSchema } from './types.ts';

export interface Steps {
  /** Also true where the definition does not tell, as for libraries other than zod and Valibot. */
  readonly mayTransform: boolean;
  readonly hasFallback: boolean;
}

/** Getters can create schemas without end. */
const MAX_NODES = 100_000;
const TRANSFORMS: readonly unknown[] = ['transform', 'raw_transform', 'preprocess', 'lazy'];

export function stepsOf(schema: StandardSchema): Steps {
  let mayTransform = !['zod', 'valibot'].includes(schema['~standard'].vendor);
  let hasFallback = false;
  const nodes = new Set<unknown>([schema]);
  for (const node of nodes) {
    if (nodes.size > MAX_NODES) return { mayTransform: true, hasFallback };
    const definition = propertyOf(propertyOf(node, '_zod'), 'def') ?? propertyOf(node, '_def') ?? node;
    const read = (name: string): unknown => propertyOf(definition, name);
    mayTransform ||= TRANSFORMS.includes(read('type')) || typeof read('transform') === 'function';
    hasFallback ||=
      read('catchValue') !== undefined || (read('kind') === 'schema' && 'fallback' in (node as object));
    // zod 3 keeps the fields of an object behind a function.
    const shape = read('typeName') === 'ZodObject' ? propertyOf(node, 'shape') : undefined;
    for (const part of [shape, ...Object.values(definition as object)])
      if (isObject(part) || Array.isArray(part)) nodes.add(part);
  }
  return { mayTransform, hasFallback };
}
