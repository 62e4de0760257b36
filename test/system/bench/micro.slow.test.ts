/** Runs the microbenchmarks briefly. Each checks its own results, and fails if one is wrong. */
// needs: nats-server
import * as assert from 'uvu/assert';
import { run } from '../../../bench/cases/micro/run.ts';
import type { BenchOptions, BenchResult } from '../../../bench/harness/result.ts';
import { requireBinaries } from '../../support/binaries.ts';
import { temporaryDirectory } from '../../support/processes.ts';
import { test } from '../../support/suite.ts';

if (requireBinaries(['nats-server']) !== undefined)
  test('measures both sides of every structure, at equal false positives, and every transport', async () => {
    const results = new Map<string, BenchResult>();
    const options = {
      sections: [],
      seconds: 0.001,
      rounds: 1,
      largeKeys: 10_000,
      directory: temporaryDirectory(),
      log() {},
    };
    await run(
      (result) => results.set(`${result.peer} ${result.case}`, result),
      options as unknown as BenchOptions,
    );
    const compared = [
      ...['memtable put', 'memtable hit', 'memtable miss'],
      ...['skiplist insert', 'skiplist seek', 'skiplist scan'],
      ...['bloom build', 'bloom hit', 'bloom miss', 'crc32 bytes'],
    ].map((name) => `${name} 10000`);
    for (const name of [
      ...compared.flatMap((one) => [`kvorum ${one}`, `javascript ${one}`]),
      ...['memory', 'tcp', 'nats', 'websocket'].map((kind) => `kvorum frame ${kind} 256`),
    ])
      assert.ok(results.get(name)?.opsPerSecond, name);
    const falsePercent = (side: string) =>
      Number(/([\d.]+) % false/.exec(results.get(`${side} bloom miss 10000`)!.note!)![1]);
    assert.ok(Math.abs(falsePercent('kvorum') - falsePercent('javascript')) < 0.3);
  });

test.run();
