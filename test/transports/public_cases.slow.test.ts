/** Runs the public conformance cases on our transports, and on transports that they must fail. */
// needs: nats-server
import * as assert from 'uvu/assert';
import {
  memoryNetwork,
  natsTransport,
  type PeerTransport,
  type TransportFactory,
  tcpTransport,
  transportConformance,
} from '../../src/transports.ts';
import { requireBinaries } from '../support/binaries.ts';
import { freePort } from '../support/free_ports.ts';
import { NatsServer } from '../support/nats_server.ts';
import { codeOfSync, thrownBy } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';
import { type Write, withWrites } from './faulty.ts';

const network = memoryNetwork();
const sound: Record<string, TransportFactory> = {
  memory: (name) => network.transport(name),
  'a wrapper without faults': (name) =>
    withWrites(network.transport(name), () => (chunk, send) => send(chunk)),
  TCP: async () => tcpTransport(`127.0.0.1:${await freePort()}`),
};
const binaries = requireBinaries(['nats-server']);
if (binaries !== undefined) {
  let server: NatsServer;
  test.before(async () => {
    server = await NatsServer.start(binaries['nats-server']);
  });
  test.after(() => server.stop());
  sound['NATS'] = (node) => natsTransport({ servers: [server.address], node });
}
for (const [kind, create] of Object.entries(sound))
  for (const { name, run } of transportConformance(create, { timeoutMs: 20_000 }))
    test(`${kind} ${name}`, run);

const atWrite = (nth: number, fault: Write) => (transport: PeerTransport) =>
  withWrites(transport, () => {
    let writes = 0;
    return (chunk, send) => (++writes === nth ? fault(chunk, send) : send(chunk));
  });

const BROKEN: Record<string, [change: (sound: PeerTransport) => object, failingCase: string, error: RegExp]> =
  {
    'reorders writes': [
      atWrite(5, (chunk, send) => setImmediate(send, chunk)),
      'many small writes',
      /reordered at offset/,
    ],
    'reorders the bytes of a write': [
      atWrite(5, (chunk, send) => send(chunk.reverse())),
      '4 MiB',
      /reordered at offset/,
    ],
    'repeats a write': [
      atWrite(5, (chunk, send) => [send(chunk), send(chunk)]),
      'many small writes',
      /repeated/,
    ],
    'loses a write': [atWrite(5, () => {}), 'without waiting', /only 0 of 1 bytes arrived within/],
    'throws in a write': [atWrite(5, () => assert.unreachable('too large')), '4 MiB', /sender: too large/],
    'delivers text': [
      (one) => ({
        ...one,
        listen: (accept: (s: unknown) => void) => one.listen((s) => accept(s.setEncoding('hex'))),
      }),
      'two nodes',
      /type string/,
    ],
    'accepts no stream': [
      (one) => ({ ...one, listen: (accept: (s: unknown) => void) => one.listen(() => accept({})) }),
      'two nodes',
      /no duplex stream/,
    ],
    'never stops listening': [
      (one) => ({ ...one, listen: (accept: never) => one.listen(accept).then(() => ({ close() {} })) }),
      'accepts nothing',
      /after close/,
    ],
    'gives no listener': [(one) => ({ ...one, listen: async () => {} }), 'two nodes', /an object with close/],
    'has one address for all': [
      (one) => ({ ...one, address: 'memory://all' }),
      'two nodes',
      /give each its own/,
    ],
    'lacks dial': [(one) => ({ ...one, dial: undefined }), 'two nodes', /an object with address/],
  };

for (const [fault, [change, failingCase, error]] of Object.entries(BROKEN))
  test(`fails a transport that ${fault}`, async () => {
    const cases = transportConformance((name) => change(network.transport(name)) as PeerTransport);
    assert.match(String(await thrownBy(cases.find(({ name }) => name.includes(failingCase))!.run)), error);
  });

test('refuses wrong arguments of the transports and the cases', () => {
  network.transport('a');
  for (const call of [
    () => transportConformance(network.transport('a') as never),
    () => transportConformance(sound['TCP']!, { timeout: 5 } as never),
    () => tcpTransport(7401 as never),
    () => natsTransport({ servers: 'a:1' as never, node: 'a' }),
    () => natsTransport({ servers: ['a:1'], node: 'a.b' }),
    () => network.transport(''),
    () => network.transport('memory://a'),
    () => network.partition('a' as never),
    () => network.partition(['typo']),
    () => network.partition(['a'], ['a']),
  ])
    assert.is(codeOfSync(call), 'INVALID_ARGUMENT', String(call));
});

test.run();
