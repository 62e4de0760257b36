/**
 * Tests how calls, streams and retried writes handle the messages lost while either side is disconnected from
 * NATS.
 */
// needs: nats-server
// waits: for clients that reconnect

import { createInbox, type Msg } from '@nats-io/transport-node';
import * as assert from 'uvu/assert';
import { KvError } from '../../../src/foundation/errors.ts';
import { readGetResponse } from '../../../src/wire/client/client_codec.ts';
import { requireBinaries } from '../../support/binaries.ts';
import { test } from '../../support/suite.ts';
import { until } from '../../support/waiting.ts';
import { getPayload, headersOf, NatsLab, SUBJECTS } from './nats_lab.ts';

const binaries = requireBinaries(['nats-server']);
const headers = { 'Content-Type': 'application/json' };

if (binaries !== undefined) {
  let lab: NatsLab;
  test.before(async () => {
    lab = await NatsLab.start(binaries['nats-server']);
  });
  test.after(() => lab?.stop());

  for (const moment of ['during', 'after'])
    test(`applies a retried write once if NATS stops ${moment} the first attempt`, async () => {
      const { session } = (await lab.message('session-open', '{}', { headers })).json<{ session: number }>();
      const keyed = { headers: { ...headers, 'Idempotency-Key': `${session}.1` } };
      const add = JSON.stringify({ operations: [{ type: 'put', key: moment, value: 'x' }] });
      // Nobody listens for the response, because a fast node would deliver it before the kill.
      lab.client.publish(SUBJECTS.call('batch'), add, { reply: createInbox(), headers: headersOf(keyed) });
      await lab.client.flush();
      if (moment === 'after')
        await until(async () => (await lab.testServer.embedded().get(moment)) !== undefined, 'the write');
      await lab.nats.kill();
      await lab.nats.start();
      await lab.untilReady();
      const first = (await lab.message('batch', add, keyed)).json();
      assert.equal((await lab.message('batch', add, keyed)).json(), first);
      const found = readGetResponse(await lab.request('get', getPayload(moment)));
      assert.is(found.record!.version, 1);
    });

  test('fails a NATS stream after the node reconnects, and a new stream resumes from there', async () => {
    const watch = JSON.stringify({ prefix: 'seen/', from: await lab.put('seen/1', 'x') });
    let last: Msg | undefined;
    for await (const message of lab.stream('watch', watch, { headers })) {
      const isFirst = last === undefined;
      last = message;
      if (!isFirst) continue;
      await lab.nats.kill();
      await lab.testServer.embedded().put('seen/2', 'y');
      await lab.nats.start();
    }
    assert.is(last!.headers!.get('Kvorum-Code'), 'UNAVAILABLE');
    await lab.untilReady();
    const keys: string[] = [];
    for await (const message of lab.stream('watch', watch, { headers })) {
      keys.push(...message.json<{ events: { key: string }[] }>().events.map(({ key }) => key));
      if (keys.length === 2) break;
    }
    assert.equal(keys, ['seen/1', 'seen/2']);
  });

  test('uses the new max_payload after reconnecting to the NATS server', async () => {
    await lab.put('grown', Buffer.alloc(50_000));
    assert.is(readGetResponse(await lab.request('get', getPayload('grown'))).record!.value.length, 50_000);
    await lab.nats.kill();
    await lab.nats.start('max_payload: 32768');
    await lab.untilReady();
    const answer = await lab.request('get', getPayload('grown')).catch((error: unknown) => error);
    assert.instance(answer, KvError);
    assert.is((answer as KvError).code, 'FRAME_TOO_LARGE');
    assert.ok((await lab.message('get', getPayload('none'))).subject !== SUBJECTS.call('get'));
  });

  test.run();
}
