/**
 * Marks secret settings in the schema. All code that displays settings honours the mark (redacted_config.ts).
 *
 * `value` redacts the whole setting. `credentials` redacts only the part before the `@` in its addresses.
 */
import * as z from 'zod';

export type Secrecy = 'value' | 'credentials';

/** Returns the schema of a string setting whose whole value is secret. */
export const secretText = (description: string) =>
  z
    .string()
    .min(1)
    .optional()
    .meta({ description, ...secret('value') });

/** Returns the secrecy mark to pass to a schema's `meta`. */
export const secret = (secrecy: Secrecy): { readonly secrecy: Secrecy } => ({ secrecy });

/** Returns a setting's secrecy mark, or undefined if it is not secret. */
export function secrecyOf(schema: z.ZodType | undefined): Secrecy | undefined {
  const secrecy = schema?.meta()?.['secrecy'];
  return secrecy === 'value' || secrecy === 'credentials' ? secrecy : undefined;
}
