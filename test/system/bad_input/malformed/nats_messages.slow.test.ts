/**
 * Tests malformed messages sent through a NATS server (docs/reference/nats_protocol.md): calls, their
 * headers and payloads, and byte stream packets.
 */
// needs: nats-server
import { connect, createInbox, type NatsConnection } from '@nats-io/transport-node';
import * as assert from 'uvu/assert';
import { requireBinaries } from '../../../support/binaries.ts';
import { NatsServer } from '../../../support/nats_server.ts';
import { killAll } from '../../../support/processes.ts';
import { test } from '../../../support/suite.ts';
import { eventually } from '../../../support/waiting.ts';
import { sendHttp } from '../clients/http.ts';
import { type NatsRequest, SUBJECTS, sendNats } from '../clients/nats.ts';
import { checkRows, flagLeakedSecret, type Row } from '../rows.ts';
import { SECRET, Target } from '../target.ts';

const USERS = `authorization { users: [
  { user: node, password: ${SECRET} }
  { user: app, password: app, permissions: { publish: ["kvorum.main.>", "$SRV.>"], subscribe: ["_INBOX.>"] } }
] }`;
const NO_RESPONSE_WAIT_MS = 300;
const NO_RESPONSE = 'nothing';

const JSON_TYPE = { 'Content-Type': 'application/json' };
const json = (call: string, data: string, fields: NatsRequest['fields'] = {}): NatsRequest => ({
  call,
  data,
  fields: { ...JSON_TYPE, ...fields },
});
const bytes = (call: string, ...list: number[]): NatsRequest => ({ call, data: Uint8Array.from(list) });

const CALLS: readonly Row<NatsRequest>[] = [
  ['a call that does not exist', json('rename', '{}'), 'no responders'],
  ['a call whose name goes on', json('get.a', '{}'), 'no responders'],
  ['a body that is no JSON', json('put', 'key=n'), 'INVALID_ARGUMENT'],
  ['a list', json('put', '[]'), 'INVALID_ARGUMENT'],
  ['a key that is an object', json('put', '{"key": {}, "value": "x"}'), 'INVALID_ARGUMENT'],
  ['a put without a key', json('put', '{"value": "x"}'), 'INVALID_ARGUMENT'],
  ['a field that nobody knows', json('put', '{"key": "n", "valeu": "x"}'), 'INVALID_ARGUMENT'],
  [
    'the property of all objects',
    json('put', '{"__proto__": {"key": "n"}, "value": "x"}'),
    'INVALID_ARGUMENT',
  ],
  [
    'a value that is no base64',
    json('put', '{"key": "n", "value": "**", "valueEncoding": "base64"}'),
    'INVALID_ARGUMENT',
  ],
  [
    'an encoding that does not exist',
    json('put', '{"key": "n", "value": "x", "valueEncoding": "rot13"}'),
    'INVALID_ARGUMENT',
  ],
  [
    '100,000 lists within each other',
    json('txn', '['.repeat(100_000) + ']'.repeat(100_000)),
    'INVALID_ARGUMENT',
  ],
  [
    'a condition that is none',
    json('put', '{"key": "n", "value": "x"}', { 'If-Match': 'seven' }),
    'INVALID_ARGUMENT',
  ],
  [
    'a write key without a session',
    json('put', '{"key": "n", "value": "x"}', { 'Idempotency-Key': 'once' }),
    'INVALID_ARGUMENT',
  ],
  [
    'a password where rights are not enforced',
    json('authenticate', '{}', {
      Authorization: `Basic ${Buffer.from(`root:${SECRET}`).toString('base64')}`,
    }),
    'AUTH_NOT_ENABLED',
  ],
  ['a call in bytes that has only JSON', bytes('put', 0), 'UNSUPPORTED'],
  ['no bytes', bytes('range'), 'PROTOCOL'],
  ['a read of one byte', bytes('get', 0), 'PROTOCOL'],
  ['a write without a command', bytes('write', 0), 'PROTOCOL'],
  ['a write by a command of the future', bytes('write', 0, 9, 1), 'UNSUPPORTED_VERSION'],
  ["a read of the node's own keys", bytes('get', 0, 0, 0, 0, 2, 0, 1), 'INVALID_ARGUMENT'],
  ['a watch with unknown flags', bytes('watch', 0, 9, 0xf0), 'PROTOCOL'],
];

const PACKETS: readonly Row<NatsRequest>[] = [
  ['no packet', bytes('stream'), NO_RESPONSE],
  ['a packet of three bytes', bytes('stream', 1, 2, 3), NO_RESPONSE],
  ['a packet of an unknown kind', bytes('stream', 99, 1, 0, 0, 0, 0, 0), NO_RESPONSE],
  ['a stream in a version of the future', bytes('stream', 1, 1, 0, 0, 0, 0, 0, 9, 0, 4, 0, 0), 'reset'],
  [
    'data of a stream that was never opened',
    bytes('stream', 3, 2, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0x61),
    'reset',
  ],
  [
    'the end of a stream that was never opened',
    bytes('stream', 5, 3, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0),
    'reset',
  ],
  ['the reset of nothing', bytes('stream', 6, 4, 0, 0, 0, 0, 0), NO_RESPONSE],
  ['an acknowledgement of nothing', bytes('ack.1.abc.7'), NO_RESPONSE],
];

const binaries = requireBinaries(['nats-server']);

if (binaries !== undefined) {
  let nats: NatsServer;
  let target: Target;
  let client: NatsConnection;

  /** Sends a request and returns the code of the first response. */
  const ask = async (request: NatsRequest, expected: string): Promise<string> => {
    try {
      const timeout = expected === NO_RESPONSE ? NO_RESPONSE_WAIT_MS : 10_000;
      const answer = await sendNats(client, request, timeout);
      const said = flagLeakedSecret(answer.string());
      if (said.includes(SECRET)) return said;
      const code = answer.headers?.get('Kvorum-Code') || answer.headers?.get('Nats-Service-Error-Code');
      return code || (answer.data[0] === 6 ? 'reset' : answer.string());
    } catch (error) {
      return /no responders/i.test(String(error)) ? 'no responders' : NO_RESPONSE;
    }
  };

  test.before(async () => {
    nats = await NatsServer.start(binaries['nats-server'], USERS);
    const env = { KVORUM_NATS_SERVERS: nats.address, KVORUM_NATS_USER: 'node', KVORUM_NATS_PASSWORD: SECRET };
    target = await Target.start({ env });
    client = await connect({ servers: nats.address, user: 'app', pass: 'app' });
    await eventually('the node answers over NATS', async () =>
      (await ask({ call: 'status', data: Uint8Array.of(0) }, '')) === 'no responders' ? undefined : true,
    );
  });

  test('rejects malformed calls over NATS', () => checkRows(CALLS, ask));
  test('handles malformed byte-stream packets over NATS', () => checkRows(PACKETS, ask));

  test('logs only a few lines for 1,000 invalid NATS packets', async () => {
    const loggedLines = (): number => target.node.command.stderr.split('\n').length;
    const before = loggedLines();
    for (let i = 0; i < 1_000; i++) client.publish(SUBJECTS.call('stream'), `${i}`, { reply: createInbox() });
    // The node takes the packets of a subject in order, so this answer follows all of them.
    const [, packet, answer] = PACKETS.find(([, , expected]) => expected === 'reset')!;
    assert.is(await ask(packet, answer), answer);
    // The round trip lets the node's log arrive.
    await sendHttp(target.clients, '/livez');
    assert.ok(loggedLines() - before <= 5, target.node.command.stderr);
  });

  test('keeps its data and serves other clients after malformed NATS messages', () => target.checkUnharmed());

  test.after(async () => {
    await client?.close();
    await nats?.stop();
    await killAll();
  });
  test.run();
}
