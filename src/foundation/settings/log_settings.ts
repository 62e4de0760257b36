/** Logging settings (docs/logs.md): the output format and the slow-call threshold. */
import * as z from 'zod';

const HOUR_MS = 3_600_000;

export const logSettings = z.strictObject({
  format: z
    .enum(['auto', 'text', 'json'])
    .default('auto')
    .describe('`text` for people, `json` for programs; `auto`: text on a terminal, JSON elsewhere.'),
  slowCallMs: z
    .number()
    .int()
    .min(0)
    .max(HOUR_MS)
    .default(1_000)
    .describe('A call that takes longer is logged, with where its time went. 0: none is.'),
});

export type LogSettings = z.infer<typeof logSettings>;
