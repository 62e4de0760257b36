/** `npm run harness -- loads` runs drawn loads against nodes with little memory. */
import { parseArgs } from 'node:util';
import { findBinary } from '../../../support/binaries.ts';
import { firstSeed } from '../../../support/budget.ts';
import { APIS, type Api, type Load } from './load.ts';
import { runRounds } from './rounds.ts';

const USAGE = `usage: npm run harness -- loads [--seed N] [--count 20] [--members 1] [--seconds 3] [--limit 512] [--node PATH]
--name, --api, --bytes, --connections, --callers and --stalls replace what is drawn.`;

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
    help: { type: 'boolean' },
    ...{ name: TEXT, api: TEXT, bytes: TEXT, connections: TEXT, callers: TEXT, stalls: TEXT },
  },
});

if (values.help) {
  console.log(USAGE);
  process.exit(0);
}

type Flag = Exclude<keyof typeof values, 'help'>;

function refuse(name: Flag, allowed: string): never {
  console.error(`--${name} is "${values[name]}", allowed: ${allowed}`);
  process.exit(2);
}

function numberOf(name: Flag, least = 1): number {
  const value = /^\d+$/.test(values[name] ?? '') ? Number(values[name]) : -1;
  return value >= least ? value : refuse(name, `a whole number of at least ${least}`);
}

function oneOf<Word extends string>(name: Flag, words: readonly Word[]): Word {
  return words.find((word) => word === values[name]) ?? refuse(name, words.join(', '));
}

const given: Partial<Load> = {
  ...(values.name !== undefined && { name: values.name }),
  ...(values.api !== undefined && { api: oneOf('api', Object.keys(APIS) as Api[]) }),
  ...(values.bytes !== undefined && { bytes: numberOf('bytes') }),
  ...(values.connections !== undefined && { connections: numberOf('connections') }),
  ...(values.callers !== undefined && { callers: numberOf('callers') }),
  ...(values.stalls !== undefined && { stalls: oneOf('stalls', ['true', 'false']) === 'true' }),
};
const natsBinary = findBinary('nats-server');
if (natsBinary === undefined) throw new Error('the loads need nats-server: apt-get install nats-server');
const count = numberOf('count');
const failures = await runRounds(
  { members: numberOf('members'), limitMib: numberOf('limit'), nodeBinary: values.node, natsBinary },
  Array.from({ length: count }, (_, at) => ({
    seed: numberOf('seed', 0) + at,
    given,
    seconds: numberOf('seconds', 0),
  })),
  console.log,
);
console.log(`${count - failures.length} passed, ${failures.length} failed`);
// Clients that were broken off may still have timers.
process.exit(failures.length === 0 ? 0 : 1);
