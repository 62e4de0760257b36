/**
 * Tests `kvorum serve` with the OpenTelemetry environment variables. It must export traces, or log one line
 * that says what is missing.
 */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import { startTracing, wantsTraces } from '../../../src/cli/start_tracing.ts';
import { freePorts } from '../../support/free_ports.ts';
import { Command, temporaryDirectory } from '../../support/processes.ts';
import { test } from '../../support/suite.ts';
import { eventually } from '../../support/waiting.ts';
import { SpanReceiver } from './span_receiver.ts';

test('enables tracing through the standard OpenTelemetry environment variables', () => {
  assert.is(wantsTraces({}), false);
  assert.is(wantsTraces({ OTEL_SERVICE_NAME: 'x' }), false);
  assert.is(wantsTraces({ OTEL_TRACES_EXPORTER: 'otlp' }), true);
  assert.is(wantsTraces({ OTEL_TRACES_EXPORTER: ' None ', OTEL_EXPORTER_OTLP_ENDPOINT: 'http://a' }), false);
  assert.is(wantsTraces({ OTEL_TRACES_EXPORTER: '', OTEL_EXPORTER_OTLP_ENDPOINT: 'http://a' }), true);
  assert.is(wantsTraces({ OTEL_EXPORTER_OTLP_TRACES_ENDPOINT: 'http://a' }), true);
  assert.is(wantsTraces({ OTEL_EXPORTER_OTLP_ENDPOINT: 'http://a', OTEL_SDK_DISABLED: 'TRUE' }), false);
});

test('logs one line with what to install when the OpenTelemetry SDK is missing', () => {
  const lines: string[] = [];
  const variables = { OTEL_TRACES_EXPORTER: 'otlp' };
  assert.is(
    startTracing(variables, [temporaryDirectory()], (line) => lines.push(line)),
    undefined,
  );
  assert.is(lines.length, 1);
  assert.match(lines[0]!, /npm install @opentelemetry\/api\S* @opentelemetry\/sdk-node/);
  assert.is(
    startTracing({}, [], (line) => lines.push(line)),
    undefined,
  );
  assert.is(lines.length, 1);
});
test('declares OpenTelemetry as an optional peer dependency, not a direct one', () => {
  const { dependencies, peerDependencies, peerDependenciesMeta } = JSON.parse(
    readFileSync(new URL('../../../../package.json', import.meta.url), 'utf8'),
  );
  for (const name of ['@opentelemetry/api', '@opentelemetry/sdk-node']) {
    assert.is(dependencies[name], undefined);
    assert.equal(peerDependenciesMeta[name], { optional: true });
  }
  assert.is(peerDependencies['@opentelemetry/api'], '>=1.9.0 <2');
});

test('a node exports its spans, flushes them on shutdown, and logs text with --log-format text', async () => {
  const receiver = await SpanReceiver.start();
  const [client, peer] = await freePorts(2);
  const address = `127.0.0.1:${client}`;
  const data = join(temporaryDirectory(), 'node');
  const listen = ['--listen', address, '--peer-listen', `127.0.0.1:${peer}`];
  const node = new Command(['serve', '--data', data, ...listen, '--log-format', 'text'], {
    env: {
      OTEL_EXPORTER_OTLP_ENDPOINT: receiver.url,
      OTEL_EXPORTER_OTLP_PROTOCOL: 'http/json',
      // Delay the export until shutdown.
      OTEL_BSP_SCHEDULE_DELAY: '60000',
    },
  });
  try {
    await node.line(/"event":"listening"/);
    const traceId = 'c'.repeat(32);
    const headers = { traceparent: `00-${traceId}-${'d'.repeat(16)}-01` };
    await eventually('a write', async () => {
      const { status } = await fetch(`http://${address}/v1/kv/a`, { method: 'PUT', body: 'v', headers });
      return status === 200 ? true : undefined;
    });
    const { status } = await node.stop();
    assert.is(status, 0, node.stderr);
    const names = receiver.trace(traceId).map(({ name }) => name);
    for (const name of ['kvorum/write', 'write the log', 'apply']) assert.ok(names.includes(name), name);
    assert.is(receiver.spans[0]?.service, 'kvorum');
    assert.match(node.stderr, /^\d{4}-\S+Z INFO {2}role pid=\d+ role=leader/m);
  } finally {
    await node.stop();
    await receiver.close();
  }
});

test.run();
