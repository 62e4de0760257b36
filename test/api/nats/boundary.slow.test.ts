/** Tests that a NATS request which fails in an unusual place is answered and leaves nothing behind. */
// needs: nats-server
import { createConnection } from 'node:net';
import { createInbox } from '@nats-io/transport-node';
import * as assert from 'uvu/assert';
import { requireBinaries } from '../../support/binaries.ts';
import { test } from '../../support/suite.ts';
import { until } from '../../support/waiting.ts';
import { NatsLab, SUBJECTS } from './nats_lab.ts';

const binaries = requireBinaries(['nats-server']);
const JSON_HEADERS = { headers: { 'Content-Type': 'application/json' } };
const JSON_HEAD = 'NATS/1.0\r\nContent-Type: application/json\r\n';

/** Publishes what the NATS library refuses to send. Resolves when the server has read it. */
async function publishRaw(lab: NatsLab, call: string, reply: string, head: string, body: string, times = 1) {
  const [host, port] = lab.nats.address.split(':');
  const socket = createConnection({ host, port: Number(port) });
  let received = '';
  socket.on('data', (chunk) => (received += chunk));
  const message = `HPUB ${SUBJECTS.call(call)} ${reply} ${head.length} ${head.length + body.length}\r\n${head}${body}\r\n`;
  socket.write(`CONNECT {"headers":true,"verbose":false}\r\n${message.repeat(times)}PING\r\n`);
  await until(() => received.includes('PONG'), 'the server to read the messages');
  socket.destroy();
}

if (binaries !== undefined) {
  test('truncates the quoted value in the error when an invalid NATS field is very long', async () => {
    const lab = await NatsLab.start(binaries['nats-server']);
    const long = '"'.repeat(400_000);
    for (const fields of [{ valueEncoding: long }, { [long]: 1 }, { ttl: long }]) {
      const body = JSON.stringify({ key: 'a', value: 'b', ...fields });
      const answer = await lab.message('put', body, JSON_HEADERS);
      assert.is(answer.headers?.get('Kvorum-Code'), 'INVALID_ARGUMENT');
      assert.ok(answer.data.length < 2_000, `${answer.data.length} bytes`);
    }
    await lab.stop();
  });

  test('keeps serving NATS requests after more malformed headers than the concurrency limit', async () => {
    const lab = await NatsLab.start(binaries['nats-server'], { server: { maxRequestsPerConnection: 4 } });
    const inbox = createInbox();
    const codes: (string | undefined)[] = [];
    lab.client.subscribe(inbox, { callback: (_, one) => void codes.push(one.headers?.get('Kvorum-Code')) });
    await lab.client.flush();
    await publishRaw(lab, 'get', inbox, `${JSON_HEAD}no name: x\r\n\r\n`, '{"key":"a"}', 10);
    assert.ok((await lab.put('a', 'b')) > 0);
    await until(() => codes.length === 10, 'an answer to each');
    assert.equal([...new Set(codes)], ['INVALID_ARGUMENT']);
    await lab.stop();
  });

  test('stays connected to NATS when a long reply subject would exceed the protocol line limit', async () => {
    const lab = await NatsLab.start(binaries['nats-server']);
    const watch = lab.stream('watch', '{"prefix":"a"}', JSON_HEADERS);
    await watch.next();
    await publishRaw(lab, 'watch', `_INBOX.${'x'.repeat(4_050)}`, `${JSON_HEAD}\r\n`, '{"prefix":"a"}');
    await lab.untilReady();
    await lab.put('a', 'b');
    const { value } = await watch.next();
    assert.is(value.json().events[0].key, 'a');
    await lab.stop();
  });
}

test.run();
