/**
 * Marks settings that hold secrets. The mark stands in the schema, and everything that shows settings reads it there (shown_config.ts).
 *
 * `value`: nothing of the setting is shown. `credentials`: its addresses are shown without what stands before their `@`.
 */
import * as z from 'zod';

export type Secrecy = 'value' | 'credentials';

/** A setting that is a secret as a whole. */
export const secretText = (effect: string) =>
  z
    .string()
    .min(1)
    .optional()
    .meta({ description: effect, ...secret('value') });

/** For `meta` of a schema. */
export const secret = (secrecy: Secrecy): { readonly secrecy: Secrecy } => ({ secrecy });

/** undefined: everybody may see the setting. */
export function secrecyOf(schema: z.ZodType | undefined): Secrecy | undefined {
  const secrecy = schema?.meta()?.['secrecy'];
  return secrecy === 'value' || secrecy === 'credentials' ? secrecy : undefined;
}
