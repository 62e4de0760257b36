/**
 * Tests that a call is retried only if the system is out of descriptors, memory or threads. A sync is never
 * retried.
 */
import * as assert from 'uvu/assert';
import { retryOnShortage } from '../../src/storage/disk/node_disk.ts';
import { test } from '../support/suite.ts';

function systemError(code: string, syscall = 'open'): Error {
  return Object.assign(new Error(`${code}: ${syscall}`), { code, syscall });
}

interface Outcome {
  readonly result: unknown;
  readonly calls: number;
  readonly waitedMs: number;
  readonly warnings: readonly string[];
}

/**
 * Runs, in virtual time, a call that throws each of `errors` in turn. If `lasts` is true, the last error
 * repeats forever.
 */
async function runWithErrors(errors: readonly Error[], lasts = false): Promise<Outcome> {
  let calls = 0;
  let waitedMs = 0;
  const warnings: string[] = [];
  const run = async (): Promise<string> => {
    const error = errors[calls++] ?? (lasts ? errors.at(-1) : undefined);
    if (error !== undefined) throw error;
    return 'done';
  };
  const wait = async (ms: number): Promise<void> => {
    waitedMs += ms;
  };
  const result = await retryOnShortage(run, { wait, warn: (message) => warnings.push(message) }).catch(
    (error: unknown) => error,
  );
  return { result, calls, waitedMs, warnings };
}

test('retries and warns once when file descriptors or memory run out briefly', async () => {
  const { result, calls, warnings } = await runWithErrors(
    ['EMFILE', 'ENFILE', 'ENOMEM', 'EAGAIN'].map((code) => systemError(code)),
  );
  assert.is(result, 'done');
  assert.is(calls, 5);
  assert.is(warnings.length, 1);
  assert.match(warnings[0]!, 'EMFILE: open');
});

test('fails with the system error when a resource shortage lasts for a minute', async () => {
  const error = systemError('EMFILE');
  const { result, waitedMs } = await runWithErrors([error], true);
  assert.is(result, error);
  assert.ok(waitedMs >= 60_000 && waitedMs < 62_000, `${waitedMs} ms`);
});

test('never retries a failed fsync or another permanent error', async () => {
  for (const error of [
    systemError('ENOMEM', 'fsync'),
    systemError('EAGAIN', 'fdatasync'),
    systemError('EIO'),
    new Error('?'),
  ]) {
    const { result, calls, warnings } = await runWithErrors([error]);
    assert.is(result, error);
    assert.is(calls, 1);
    assert.equal(warnings, []);
  }
});

test.run();
