/** The rate of a queue, as a URL or a command line spells it: `10/1s`. */

import { invalidArgument } from '../foundation/errors.ts';
import { parseDurationMs } from '../foundation/wording/durations.ts';
import { type Rate, rateOf } from '../layer_rules/queue/job_notes.ts';

/** @throws KvError INVALID_ARGUMENT */
export function parseRate(name: string, text: string): Rate {
  const [, limit, window] = /^(\d+)\/(\d.*)$/.exec(text) ?? [];
  const windowMs = window && parseDurationMs(`the window of ${name}`, window);
  const rate = rateOf({ limit: Number(limit), windowMs });
  if (rate !== undefined) return rate;
  throw invalidArgument(
    `${name} is ${JSON.stringify(text)}, allowed: at least 1 claim and its window, such as 10/1s or 500/1h`,
  );
}
