/**
 * `npm run loads -- [--seed N] [--count 20] [--members 1] [--seconds 3] [--limit 512] [--node PATH]` runs
 * drawn loads against nodes with little memory (docs/internals/testing.md).
 * `--name`, `--api`, `--bytes`, `--connections`, `--callers` and `--stalls` replace what is drawn.
 */
import { parseArgs } from 'node:util';
import { findBinary } from '../../support/binaries.ts';
import { firstSeed } from '../../support/budget.ts';
import type { Api, Load } from './load.ts';
import { runRounds } from './rounds.ts';

const TEXT = { type: 'string' } as const;
const text = (byDefault: number | string) => ({ ...TEXT, default: String(byDefault) });
const { values } = parseArgs({
  options: {
    seed: text(firstSeed()),
    count: text(20),
    members: text(1),
    seconds: text(3),
    limit: text(512),
    node: text(process.execPath),
    ...{ name: TEXT, api: TEXT, bytes: TEXT, connections: TEXT, callers: TEXT, stalls: TEXT },
  },
});

function numberOf(name: keyof typeof values): number {
  const value = Number(values[name]);
  if (!(value >= 0)) throw new Error(`--${name} is ${values[name]}, allowed: a number`);
  return value;
}

const given: Partial<Load> = {
  ...(values.name !== undefined && { name: values.name }),
  ...(values.api !== undefined && { api: values.api as Api }),
  ...(values.bytes !== undefined && { bytes: numberOf('bytes') }),
  ...(values.connections !== undefined && { connections: numberOf('connections') }),
  ...(values.callers !== undefined && { callers: numberOf('callers') }),
  ...(values.stalls !== undefined && { stalls: values.stalls === 'true' }),
};
const natsBinary = findBinary('nats-server');
if (natsBinary === undefined) throw new Error('the loads need nats-server: apt-get install nats-server');
const count = numberOf('count');
const failures = await runRounds(
  { members: numberOf('members'), limitMib: numberOf('limit'), nodeBinary: values.node, natsBinary },
  Array.from({ length: count }, (_, at) => ({
    seed: numberOf('seed') + at,
    given,
    seconds: numberOf('seconds'),
  })),
  console.log,
);
console.log(`${count - failures.length} passed, ${failures.length} failed`);
// Clients that were broken off may still have timers.
process.exit(failures.length === 0 ? 0 : 1);
