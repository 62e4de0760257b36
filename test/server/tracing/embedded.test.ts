/**
 * Tests an embedded store's spans with a recording tracer. Each call has one span, which records the outcome
 * and leaks no data.
 */
import * as assert from 'uvu/assert';
import { open } from '../../../src/index.ts';
import { codeOf } from '../../support/outcomes.ts';
import { test } from '../../support/suite.ts';
import { RecordedTracer } from './recorded_tracer.ts';

test('creates one tracing span per read or write, ends it once, and records errors', async () => {
  const tracer = new RecordedTracer(true, true);
  const store = await open({ memory: true, tracer });
  await store.put('a', 'the-value');
  await store.get('a');
  await store.range({ prefix: 'a' });
  for await (const _ of store.scan({ prefix: 'a' }));
  await store.delete('a');
  assert.is(await codeOf(() => store.get('a', { revision: 1_000 })), 'FUTURE_REVISION');
  assert.equal(
    tracer.spans.map(({ name, failure, ends }) => [name, failure, ends]),
    [
      ['kvorum put', undefined, 1],
      ['kvorum get', undefined, 1],
      ['kvorum range', undefined, 1],
      ['kvorum scan', undefined, 1],
      ['kvorum delete', undefined, 1],
      ['kvorum get', 'FUTURE_REVISION', 1],
    ],
  );
  assert.is(tracer.spans[0]?.attributes?.['kvorum.key'], 'a');
  assert.not(JSON.stringify(tracer.spans).includes('the-value'));
  await store.close();
});

test('works with or without trace sampling, and puts no keys in spans by default', async () => {
  for (const samples of [false, true]) {
    const tracer = new RecordedTracer(samples);
    const store = await open({ memory: true, tracer });
    await store.put('secret-key', 'b');
    assert.is(Buffer.from((await store.get('secret-key'))!).toString(), 'b');
    assert.not(JSON.stringify(tracer.spans).includes('secret-key'));
    await store.close();
  }
});

test.run();
