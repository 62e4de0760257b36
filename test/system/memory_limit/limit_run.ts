/**
 * Measures the memory of `kvorum serve` for each combination of limit, size of value and number of clients.
 * Exits with 1 if a node exceeds its limit, or a kind of call makes no progress.
 * Needs Linux and `npm run build`.
 *
 *     node build/test/system/memory_limit/limit_run.js --limits 384 --sizes 8e6 --clients 1,64 --node PATH
 */
import { parseArgs } from 'node:util';
import { type Cell, describeCell, KINDS, runCell } from './limit_cell.ts';

const { values } = parseArgs({
  options: {
    limits: { type: 'string', default: '384,512,2048' },
    sizes: { type: 'string', default: '8e6,1e5,100' },
    clients: { type: 'string', default: '16' },
    node: { type: 'string', default: process.execPath },
    seconds: { type: 'string', default: '20' },
    callers: { type: 'string', default: '256' },
    kinds: { type: 'string', default: KINDS.join() },
    members: { type: 'string', default: '1' },
    rest: { type: 'boolean', default: false },
  },
});

const numbers = (list: string): number[] => list.split(',').map(Number);

for (const limitMib of numbers(values.limits)) {
  for (const valueBytes of numbers(values.sizes)) {
    for (const clients of numbers(values.clients)) {
      const cell: Cell = {
        binary: values.node,
        limitMib,
        valueBytes,
        clients,
        seconds: Number(values.seconds),
        callers: Number(values.callers),
        kinds: KINDS.filter((kind) => values.kinds.split(',').includes(kind)),
        members: Number(values.members),
        rest: values.rest,
      };
      const result = await runCell(cell);
      console.log(describeCell(cell, result));
      if (result.problems.length > 0) process.exitCode = 1;
    }
  }
}
