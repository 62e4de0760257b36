/** Runs table-driven tests of bad input. Each row has a name, an input and the expected response. */
import * as assert from 'uvu/assert';
import { SECRET } from './target.ts';

export type Row<Input> = readonly [name: string, input: Input, expected: string];

const CONCURRENCY = 8;
/** Exceeds every node timeout that a row waits for. */
const ROW_TIMEOUT_MS = 15_000;

/** Sends all rows, several at a time, and checks the responses. Reports all mismatches together. */
export async function checkRows<Input>(
  rows: readonly Row<Input>[],
  ask: (input: Input, expected: string) => Promise<string>,
): Promise<void> {
  assert.is(new Set(rows.map(([name]) => name)).size, rows.length, 'every row has a name of its own');
  const wrong: string[] = [];
  const waiting = [...rows];
  const work = async (): Promise<void> => {
    for (let row = waiting.shift(); row !== undefined; row = waiting.shift()) {
      const [name, input, expected] = row;
      const answer = await withTimeout(ask(input, expected));
      if (answer !== expected) wrong.push(`${name}: ${answer}, expected: ${expected}`);
    }
  };
  await Promise.all(Array.from({ length: CONCURRENCY }, work));
  assert.is(wrong.join('\n'), '');
}

async function withTimeout(answer: Promise<string>): Promise<string> {
  let timer: NodeJS.Timeout | undefined;
  const late = new Promise<string>((resolve) => {
    timer = setTimeout(resolve, ROW_TIMEOUT_MS, `nothing within ${ROW_TIMEOUT_MS} ms`);
  });
  try {
    return await Promise.race([answer, late]);
  } finally {
    clearTimeout(timer);
  }
}

/** Returns the response unchanged, or a failure message if it echoes the secret from the request. */
export function flagLeakedSecret(answer: string): string {
  return answer.includes(SECRET) ? `the answer repeats a secret: ${answer}` : answer;
}
