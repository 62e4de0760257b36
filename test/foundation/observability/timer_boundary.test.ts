/** Tests the error boundary of timers, alone and in a server. */
import { renameSync, rmSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import { withTimerBoundary } from '../../../src/foundation/observability/timer_boundary.ts';
import { type Server, type ServerOptions, startServer } from '../../../src/server/start_server.ts';
import { testCertificates } from '../../support/certificates.ts';
import { rejects } from '../../support/outcomes.ts';
import { temporaryDirectory } from '../../support/processes.ts';
import { RecordedLogger } from '../../support/recorded_logger.ts';
import { skipOnWindows } from '../../support/skip.ts';
import { test } from '../../support/suite.ts';
import { TestTime } from '../../support/test_time.ts';
import { until } from '../../support/waiting.ts';

const FAILED = 'a background task failed';
const listen = { clientListen: '127.0.0.1:0', peerListen: '127.0.0.1:0' };

async function serve(options: Partial<ServerOptions>): Promise<Server> {
  const config = { server: listen, storage: { durability: 'os' as const }, ...options.config };
  const server = await startServer({ path: join(temporaryDirectory(), 'node'), ...options, config });
  await server.whenLed(30_000);
  return server;
}

test('logs the error when the callback of any kind of timer throws or rejects', async () => {
  const time = new TestTime();
  const logger = new RecordedLogger();
  const { timers } = withTimerBoundary(time.ports(), logger);
  const error = new Error('planted');
  const throwing = (): never => {
    throw error;
  };
  for (const run of [throwing, () => Promise.reject(error)]) {
    timers.after(100, run);
    timers.every(100, run);
    timers.soon(run);
    timers.afterIo(run);
  }
  await time.advance(100);
  assert.equal(logger.lines, Array(8).fill({ level: 'error', message: FAILED, facts: { error } }));
});

test('keeps a periodic timer running, and limits its log lines, when it always throws', async () => {
  const time = new TestTime();
  const logger = new RecordedLogger();
  let runs = 0;
  const timer = withTimerBoundary(time.ports(), logger).timers.every(100, () => {
    throw new Error(`run ${++runs}`);
  });
  await time.advance(10_000);
  timer.cancel();
  await time.advance(1_000);
  assert.is(runs, 100);
  assert.is(logger.lines.length, 20);
});

test('keeps serving when the certificate directory is unreadable or a reload throws', async () => {
  if (skipOnWindows('symbolic links without a privilege')) return;
  const certificates = await testCertificates();
  const { directory, server: own } = certificates;
  const logger = new RecordedLogger();
  const server = await serve({ logger, config: { tls: { certFile: own.certificate, keyFile: own.key } } });
  const complaints = (): number => logger.messagesAt('warn').length + logger.messagesAt('error').length;
  const before = complaints();
  try {
    // A link to itself fails with ELOOP even for root, whom no file mode stops.
    renameSync(directory, `${directory}.away`);
    symlinkSync(directory, directory);
    await until(() => complaints() > before, 'the unreadable folder is logged', 30_000);
    rmSync(directory);
    renameSync(`${directory}.away`, directory);
    logger.info = (message) => {
      if (message.includes('certificates')) throw new Error('planted');
    };
    await certificates.issue('server', { usage: 'server', hosts: ['127.0.0.1'] });
    const isPlanted = (facts: unknown): boolean => String(Object(facts).error).includes('planted');
    await until(() => logger.lines.some(({ facts }) => isPlanted(facts)), 'the reload is logged', 30_000);
    assert.is(server.service.status().role, 'leader');
  } finally {
    await server.stop();
    certificates.remove();
  }
});

test('a server starts without a logger, and names the option when the data path is missing', async () => {
  const server = await serve({});
  assert.is(server.service.status().role, 'leader');
  await server.stop();
  const error = await rejects(startServer({} as ServerOptions), 'INVALID_ARGUMENT');
  assert.match(error.message, 'path');
});

test.run();
