/**
 * Time and iteration budgets for the seeded random tests that crash, corrupt, load or compare a store.
 *
 * By default, each test gets a third of its budget and fixed seeds, so runs are reproducible. `npm test --
 * --full` grants the full budget. KVORUM_SEED=N selects other seeds. A per-test environment
 * variable overrides that test's duration.
 */
const BUDGET_DIVISOR = 3;

/** Returns this run's share of `fullMs`, unless the environment variable named by `variable` overrides it. */
export function timeBudgetMs(fullMs: number, variable: string): number {
  const given = process.env[variable];
  if (given !== undefined) return parseWholeNumber(variable, given);
  return scaledBudget(fullMs);
}

/** Returns `full` under `--full`, otherwise a third of it. */
export function scaledBudget(full: number): number {
  return process.env['KVORUM_FULL'] === '1' ? full : Math.ceil(full / BUDGET_DIVISOR);
}

/** Returns the first seed of a randomized test: KVORUM_SEED, or 1 by default. */
export function firstSeed(): number {
  const given = process.env['KVORUM_SEED'];
  return given === undefined ? 1 : parseWholeNumber('KVORUM_SEED', given);
}

function parseWholeNumber(variable: string, text: string): number {
  const value = Number(text);
  if (text.trim() === '' || !Number.isSafeInteger(value) || value < 0)
    throw new Error(`${variable} is ${JSON.stringify(text)}, allowed: a whole number`);
  return value;
}
