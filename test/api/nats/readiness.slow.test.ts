/**
 * Tests that a node leaves the queue group when it cannot reach its leader, because NATS may route a request
 * to any group member.
 */

import * as assert from 'uvu/assert';
import { RequestBudget } from '../../../src/api/admission/request_budget.ts';
import { startNatsListener } from '../../../src/api/nats/listener.ts';
import { ResponseBudget } from '../../../src/api/response_budget.ts';
import { KvError } from '../../../src/foundation/errors.ts';
import { type BusMessage, isNoResponders } from '../../../src/foundation/nats/bus.ts';
import { subjectsOf } from '../../../src/foundation/nats/subjects.ts';
import { parseConfig } from '../../../src/foundation/settings/config.ts';
import { MemoryBus } from '../../foundation/nats/memory_bus.ts';
import { test } from '../../support/suite.ts';
import { settled, TestTime } from '../../support/test_time.ts';
import { FakeService } from '../fake_service.ts';
import { timeoutOnlyPayload } from './nats_lab.ts';

test('a node accepts load-balanced NATS requests only while it is ready', async () => {
  const time = new TestTime();
  const ports = time.ports();
  const bus = new MemoryBus();
  const service = new FakeService();
  let failure: 'NO_LEADER' | 'TIMEOUT' | undefined = 'NO_LEADER';
  service.before = (name) => {
    if (name === 'get' && failure !== undefined) throw new KvError(failure, 'the read has failed');
  };
  const summary = service.summary();
  const { server: config, limits } = parseConfig({});
  const answers = new ResponseBudget({ limitBytes: config.maxQueuedBytes, ports });
  const requests = new RequestBudget({ limitBytes: config.maxFrameBytes }, ports.timers);
  const door = await startNatsListener({
    bus,
    cluster: 'main',
    service,
    config,
    limits,
    ports,
    answers,
    requests,
  });
  const isAnswered = async (): Promise<boolean> => {
    const got: BusMessage[] = [];
    const inbox = bus.subscribe('inbox', (message) => void got.push(message));
    bus.publish(subjectsOf('main').call('status'), timeoutOnlyPayload(), { reply: 'inbox' });
    await settled();
    inbox.close();
    assert.is(got.length, 1);
    return !isNoResponders(got[0]!);
  };
  await time.advance(1_000);
  assert.not(await isAnswered());
  const leads = { leader: summary.nodeId };
  for (const [code, state, stays] of [
    ['NO_LEADER', leads, false],
    ['TIMEOUT', leads, true],
    ['TIMEOUT', { leader: summary.nodeId + 1 }, false],
    ['TIMEOUT', { ...leads, divertsClients: true }, false],
  ] as const) {
    service.summary = () => ({ ...summary, ...state });
    failure = undefined;
    await time.advance(1_000);
    assert.ok(await isAnswered());
    failure = code;
    await time.advance(1_000);
    assert.is(await isAnswered(), stays, `${code}, ${JSON.stringify(state)}`);
  }
  await door.close();
  assert.is(time.timers, 0);
});

test.run();
