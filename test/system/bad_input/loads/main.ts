/** `npm run harness -- loads` runs drawn loads against nodes with little memory. */
import { parseArgs } from 'node:util';
import { firstSeed } from '../../../support/budget.ts';
import { finish, optionsOf, requireNats, TEXT, textOr } from '../programs.ts';
import { APIS, type Api, type Load } from './load.ts';
import { runRounds } from './rounds.ts';

const USAGE = `loads [--seed N] [--count 20] [--members 1] [--seconds 3] [--limit 512] [--node PATH]
--name, --api, --bytes, --connections, --callers and --stalls replace what is drawn.`;

const { values } = parseArgs({
  options: {
    seed: textOr(firstSeed()),
    count: textOr(20),
    members: textOr(1),
    seconds: textOr(3),
    limit: textOr(512),
    node: textOr(process.execPath),
    help: { type: 'boolean' },
    ...{ name: TEXT, api: TEXT, bytes: TEXT, connections: TEXT, callers: TEXT, stalls: TEXT },
  },
});

const { numberOf, oneOf } = optionsOf(values, USAGE);
const given: Partial<Load> = {
  ...(values.name !== undefined && { name: values.name }),
  ...(values.api !== undefined && { api: oneOf('api', Object.keys(APIS) as Api[]) }),
  ...(values.bytes !== undefined && { bytes: numberOf('bytes', 1) }),
  ...(values.connections !== undefined && { connections: numberOf('connections', 1) }),
  ...(values.callers !== undefined && { callers: numberOf('callers', 1) }),
  ...(values.stalls !== undefined && { stalls: oneOf('stalls', ['true', 'false']) === 'true' }),
};
const natsBinary = requireNats();
const count = numberOf('count', 1);
const failures = await runRounds(
  { members: numberOf('members', 1), limitMib: numberOf('limit', 1), nodeBinary: values.node, natsBinary },
  Array.from({ length: count }, (_, at) => ({
    seed: numberOf('seed') + at,
    given,
    seconds: numberOf('seconds'),
  })),
  console.log,
);
finish(failures.length, count);
