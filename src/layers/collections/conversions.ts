/**
 * Tells a plain fallback from one that may catch the schema's own output.
 *
 * A schema without conversions accepts what it returns, so a value that its fallback replaces is invalid. A
 * schema that converts text to a date rejects that date in the next pass, and its fallback would erase it.
 */
import { propertyOf } from '../../foundation/is_object.ts';
import { checksParts, type Declared, declaredAt, declaredBelow } from './declared_parts.ts';
import { isContainer, type Path, partsOf, pathsTo } from './record_parts.ts';
import type { StandardSchema } from './types.ts';

/** The built-in steps that normalize text: Valibot's by their type, and zod's by their source. */
const NORMALIZER =
  /^(trim|to_(lower|upper)_case|normalize|\(?\w+\)? ?=> ?\w+\.(trim|to(Lower|Upper)Case|normalize)\(\w*\)$)/;
/** Valibot's steps that change only the static type. */
const CAST = /^(brand|flavor|readonly)$/;

/** Reads the definition of a schema, or of a step of one. */
const read = (step: unknown, name: string): unknown =>
  propertyOf(propertyOf(propertyOf(step, '_zod'), 'def') ?? step, name);

const isNormalizer = (step: unknown): boolean =>
  NORMALIZER.test(String(read(step, 'tx') ?? read(step, 'type')));

/** A later schema of a pipe counts too, because it may coerce the value. A refinement of zod does not. */
const isConversion = (step: unknown): boolean =>
  (propertyOf(step, '~standard') !== undefined && read(step, 'check') !== 'custom') ||
  read(step, 'check') === 'overwrite' ||
  (read(step, 'kind') === 'transformation' && !CAST.test(String(read(step, 'type'))));

/** The schema that gets the value first, and then all later stages and checks. */
const stepsOf = ({ schema, stages }: Declared): unknown[] =>
  [stages.length > 0 ? stages : schema, read(schema, 'checks') ?? []].flat();

function converts(declared: Declared, value: unknown): boolean {
  const [first, ...steps] = stepsOf(declared);
  const keys = (read(first, 'keyType') ?? read(first, 'key')) as StandardSchema | undefined;
  return (
    read(first, 'transform') !== undefined ||
    // Valibot's lazy schema may choose any schema by the value.
    Boolean(propertyOf(read(first, 'getter'), 'length')) ||
    (keys !== undefined && declaredAt(keys, []).some((one) => converts(one, ''))) ||
    // Text that is normalized before all checks passes them again.
    steps.some((step, at) =>
      isNormalizer(step)
        ? typeof value === 'string' && !steps.slice(0, at).every(isNormalizer)
        : isConversion(step),
    )
  );
}

function convertsWithin(declared: readonly Declared[], value: unknown): boolean {
  if (declared.some((one) => converts(one, value))) return true;
  if (declared.length === 0 || !isContainer(value)) return false;
  // A conversion may have removed a field.
  const named = declared.flatMap(({ named }) => Object.keys(named ?? {}));
  return (
    named.some((name) => convertsWithin(declaredBelow(declared, name), undefined)) ||
    partsOf(value).some(([name, part]) => convertsWithin(declaredBelow(declared, name), part))
  );
}

/** A function that runs before the parts are checked, as with `z.preprocess`, does not write them. */
function convertsParts(declared: Declared): boolean {
  const steps = stepsOf(declared);
  const at = steps.findIndex(checksParts);
  return at >= 0 && steps.slice(at + 1).some(isConversion);
}

/** Whether a conversion at, in or around a place may have written its value. True for other libraries. */
export function mayHaveWritten(schema: StandardSchema, path: Path, value: unknown): boolean {
  const declared = declaredAt(schema, path);
  return (
    declared.length === 0 ||
    convertsWithin(declared, value) ||
    pathsTo(path).some((above) => declaredAt(schema, above).some(convertsParts))
  );
}
