/** The schema of a text setting that has no default. */
import * as z from 'zod';

export const optionalText = (effect: string) => z.string().min(1).describe(effect).optional();
