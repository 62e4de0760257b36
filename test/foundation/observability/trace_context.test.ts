/** Tests validation of the trace context in a request. */
import * as assert from 'uvu/assert';
import { sampledContext } from '../../../src/foundation/observability/tracing/tracer.ts';
import { test } from '../../support/suite.ts';

const TRACE = '4bf92f3577b34da6a3ce929d0e0e4736';
const SPAN = '00f067aa0ba902b7';
const SAMPLED = `00-${TRACE}-${SPAN}-01`;

test('parses a sampled traceparent header and its tracestate', () => {
  assert.equal(sampledContext(SAMPLED, 'vendor=a:b, other=1'), {
    traceparent: SAMPLED,
    tracestate: 'vendor=a:b, other=1',
  });
  assert.equal(sampledContext(` ${SAMPLED}\t`)?.traceparent, SAMPLED);
});

test('parses the known fields of a future traceparent version, and ignores the rest', () => {
  assert.is(sampledContext(`01-${TRACE}-${SPAN}-03-more`)?.traceparent, `00-${TRACE}-${SPAN}-03`);
});

test('ignores a traceparent that is unsampled, malformed or empty', () => {
  for (const text of [
    undefined,
    '',
    `00-${TRACE}-${SPAN}-00`,
    `ff-${TRACE}-${SPAN}-01`,
    `00-${'0'.repeat(32)}-${SPAN}-01`,
    `00-${TRACE}-${'0'.repeat(16)}-01`,
    `00-${TRACE.toUpperCase()}-${SPAN}-01`,
    `00-${TRACE}-${SPAN}-01\r\nx: y`,
    `${SAMPLED}, ${SAMPLED}`,
    `${SAMPLED}-more`,
  ])
    assert.is(sampledContext(text), undefined, String(text));
});

test('drops a tracestate that is too long or contains control characters', () => {
  assert.is(sampledContext(SAMPLED, `a=${'b'.repeat(600)}`)?.tracestate, undefined);
  assert.is(sampledContext(SAMPLED, 'a=\u0007')?.tracestate, undefined);
});

test.run();
