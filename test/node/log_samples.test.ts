/** Tests that the samples of the log stay few, and still retain the log that the settings ask for. */
import * as assert from 'uvu/assert';
import { LogSamples } from '../../src/node/background/log_samples.ts';
import { test } from '../support/suite.ts';

const RETAIN_BYTES = 1024 * 1024;

test('takes no samples while a node is quiet', () => {
  for (const retainBytes of [0, RETAIN_BYTES]) {
    const samples = new LogSamples(retainBytes);
    for (let round = 0; round < 10_000; round++) samples.add(7, 500);
    assert.is(samples.count, 1);
  }
});

test('retains the wanted log with a bounded number of samples, at any rate of writes', () => {
  for (const retainBytes of [0, 100, RETAIN_BYTES])
    for (const entryBytes of [300, 1_023, 1_025, 70_000, 3 * RETAIN_BYTES]) {
      const samples = new LogSamples(retainBytes);
      for (let index = 1; index <= Math.max(20, (1.5 * retainBytes) / entryBytes); index++) {
        samples.add(index, index * entryBytes);
        const from = samples.retainedFrom(index * entryBytes);
        const keptBytes = (index - from) * entryBytes;
        assert.ok(from === 0 || keptBytes >= retainBytes, 'too little is retained');
        assert.ok(keptBytes <= retainBytes * 1.001 + entryBytes, 'too much is retained');
        assert.ok(samples.count <= 1_026, `${samples.count} samples`);
      }
    }
});

test('retains from the newest sample on when a single node gets a peer', () => {
  const samples = new LogSamples(RETAIN_BYTES);
  for (let index = 1; index <= 10; index++) samples.add(index, index * RETAIN_BYTES);
  samples.dropOld();
  assert.is(samples.retainedFrom(10 * RETAIN_BYTES), 0);
  assert.is(samples.retainedFrom(11 * RETAIN_BYTES), 10);
});

test.run();
