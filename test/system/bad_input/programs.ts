/** What the three programs of `npm run harness` in this folder share: their options and their last line. */
import { findBinary } from '../../support/binaries.ts';

export const TEXT = { type: 'string' } as const;
export const textOr = (byDefault: number | string) => ({ ...TEXT, default: String(byDefault) });

/** Returns checked readers of the options that `parseArgs` has found. Prints `usage` and exits on --help. */
export function optionsOf<Values extends { help?: boolean }>(values: Values, usage: string) {
  if (values.help) {
    console.log(`usage: npm run harness -- ${usage}`);
    process.exit(0);
  }
  type Name = keyof Values & string;
  const refuse = (name: Name, given: unknown, allowed: string): never => {
    console.error(`--${name} is "${given}", allowed: ${allowed}`);
    process.exit(2);
  };
  return {
    numberOf(name: Name, least = 0): number {
      const value = /^\d+$/.test(String(values[name])) ? Number(values[name]) : -1;
      return value >= least ? value : refuse(name, values[name], `a whole number of at least ${least}`);
    },
    oneOf: <Word extends string>(name: Name, words: readonly Word[], given: unknown = values[name]): Word =>
      words.find((word) => word === given) ?? refuse(name, given, words.join(', ')),
  };
}

export function requireNats(): string {
  const binary = findBinary('nats-server');
  if (binary === undefined) throw new Error('this program needs nats-server: apt-get install nats-server');
  return binary;
}

/** Prints the last line and exits, because clients that were broken off may still have timers. */
export function finish(failed: number, total = 1): never {
  console.log(`${total - failed} passed, ${failed} failed`);
  process.exit(failed === 0 ? 0 : 1);
}
