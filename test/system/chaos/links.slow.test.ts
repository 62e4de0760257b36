/**
 * Tests the effect of each link fault on data and connections: cut, silent, held, delayed, throttled and
 * overtake.
 */
import { once } from 'node:events';
import { connect, createServer, type Server, type Socket } from 'node:net';
import * as assert from 'uvu/assert';
import { ByteWriter } from '../../../src/wire/bytes/varint.ts';
import { writeHello } from '../../../src/wire/client/client_codec.ts';
import { beginFrame, endFrame, OPCODE } from '../../../src/wire/client/client_frames.ts';
import { encodeHello } from '../../../transports/peer_handshake.ts';
import { freePorts } from '../../support/free_ports.ts';
import { test } from '../../support/suite.ts';
import { eventually, sleep } from '../../support/waiting.ts';
import { clientName, peerName } from './hello_names.ts';
import type { LinkFault } from './link.ts';
import { Links } from './links.ts';

/** A TCP server that records the data received on each connection. */
class Listener {
  readonly connections: { socket: Socket; text: string; error: string | undefined; ended: boolean }[] = [];
  /** The data from all connections, in arrival order. */
  text = '';
  readonly server: Server;

  constructor() {
    this.server = createServer((socket) => {
      const connection = { socket, text: '', error: undefined as string | undefined, ended: false };
      this.connections.push(connection);
      socket.on('data', (chunk) => {
        connection.text += chunk.toString('latin1');
        this.text += chunk.toString('latin1');
      });
      socket.on('end', () => {
        connection.ended = true;
      });
      socket.on('error', (error: NodeJS.ErrnoException) => {
        connection.error = error.code;
      });
    });
  }
}

interface Lab {
  readonly links: Links;
  readonly listener: Listener;
  dial(): Promise<Dialer>;
}
interface Dialer {
  readonly socket: Socket;
  text: string;
  error: string | undefined;
}

const hello = framed(encodeHello(7n, 1, 2));

function framed(payload: Uint8Array): Buffer {
  const frame = Buffer.alloc(4 + payload.length);
  frame.writeUInt32LE(payload.length);
  frame.set(payload, 4);
  return frame;
}

async function withLab(run: (lab: Lab) => Promise<void>): Promise<void> {
  const [listenerPort, targetPort] = (await freePorts(2)) as [number, number];
  const listener = new Listener();
  await new Promise<void>((resolve) => listener.server.listen(targetPort, '127.0.0.1', resolve));
  const links = new Links(() => 0.5);
  await links.open({
    name: () => 'node-2',
    target: `127.0.0.1:${targetPort}`,
    port: listenerPort,
    nameOf: peerName,
  });
  const dialers: Socket[] = [];
  try {
    await run({
      links,
      listener,
      async dial() {
        const socket = connect({ port: listenerPort, host: '127.0.0.1', noDelay: true });
        dialers.push(socket);
        const dialer: Dialer = { socket, text: '', error: undefined };
        socket.on('data', (chunk) => {
          dialer.text += chunk.toString('latin1');
        });
        socket.on('error', (error: NodeJS.ErrnoException) => {
          dialer.error = error.code;
        });
        await once(socket, 'connect');
        // Split the hello: the proxy must find the name across chunk boundaries.
        socket.write(hello.subarray(0, 9));
        setTimeout(() => socket.write(hello.subarray(9)), 5);
        return dialer;
      },
    });
  } finally {
    for (const socket of dialers) socket.destroy();
    for (const { socket } of listener.connections) socket.destroy();
    await links.close();
    await new Promise((resolve) => listener.server.close(resolve));
  }
}

const FORWARD = ['node-1', 'node-2'] as const;
const REVERSE = ['node-2', 'node-1'] as const;

/** Opens a connection and waits until data has passed in both directions. */
async function openConnection({ listener, dial }: Lab): Promise<Dialer> {
  const before = listener.connections.length;
  const dialer = await dial();
  await eventually('the hello to pass', () =>
    listener.connections[before]?.text.length === hello.length ? true : undefined,
  );
  listener.connections[before]!.socket.write('welcome');
  await eventually('the answer to pass', () => (dialer.text === 'welcome' ? true : undefined));
  return dialer;
}

/** Waits long enough for data to arrive if the link were healthy. */
async function waitForDelivery(): Promise<void> {
  await sleep(150);
}

test('the chaos proxy forwards bytes and closes in both directions when there is no fault', async () => {
  await withLab(async (lab) => {
    const dialer = await openConnection(lab);
    dialer.socket.write('x'.repeat(3_000_000));
    await eventually('three megabytes', () =>
      lab.listener.connections[0]!.text.length === 3_000_000 + hello.length ? true : undefined,
    );
    dialer.socket.end();
    await eventually('the end', () => (lab.listener.connections[0]!.ended ? true : undefined));
    assert.is(dialer.error, undefined);
  });
});

test('the chaos proxy resets existing and new connections while a link is cut', async () => {
  await withLab(async (lab) => {
    const dialer = await openConnection(lab);
    lab.links.set(...FORWARD, { kind: 'cut' });
    await eventually('a reset at both ends', () =>
      dialer.error === 'ECONNRESET' && lab.listener.connections[0]!.error === 'ECONNRESET' ? true : undefined,
    );
    const second = await lab.dial();
    await eventually('a reset of the next', () => (second.error === 'ECONNRESET' ? true : undefined));
    assert.is(lab.listener.text, hello.toString('latin1'), 'nothing of the second came through');
    lab.links.set(...FORWARD, undefined);
    await openConnection(lab);
  });
});

test('the chaos proxy ends connections when only the return direction is cut', async () => {
  await withLab(async (lab) => {
    const dialer = await openConnection(lab);
    lab.links.set(...REVERSE, { kind: 'cut' });
    await eventually('a reset', () => (dialer.error === 'ECONNRESET' ? true : undefined));
    const second = await lab.dial();
    await eventually('a reset of the next', () => (second.error === 'ECONNRESET' ? true : undefined));
  });
});

test('the chaos proxy drops all traffic in a blackholed direction, and resets it afterwards', async () => {
  await withLab(async (lab) => {
    const dialer = await openConnection(lab);
    const [incoming] = lab.listener.connections;
    lab.links.set(...FORWARD, { kind: 'silent' });
    dialer.socket.write('lost');
    incoming!.socket.write(' again');
    await eventually('the other direction', () => (dialer.text === 'welcome again' ? true : undefined));
    dialer.socket.end();
    await waitForDelivery();
    assert.is(incoming!.text, hello.toString('latin1'));
    assert.is(incoming!.ended, false, 'the end is not told either');
    assert.ok(lab.links.counts.bytesSwallowed >= 4);
    lab.links.set(...FORWARD, undefined);
    await eventually('a reset after the silence', () =>
      incoming!.error === 'ECONNRESET' ? true : undefined,
    );
    assert.is(incoming!.text, hello.toString('latin1'), 'what was swallowed never comes');
  });
});

test('the chaos proxy accepts new connections on a blackholed link, but sends nothing', async () => {
  await withLab(async (lab) => {
    lab.links.set(...FORWARD, { kind: 'silent' });
    const dialer = await lab.dial();
    await eventually('the hello to be swallowed', () =>
      lab.links.counts.bytesSwallowed === hello.length ? true : undefined,
    );
    assert.is(lab.listener.text, '');
    assert.is(dialer.error, undefined);
    assert.is(dialer.socket.destroyed, false);
  });
});

test('the chaos proxy keeps a connection that lost no bytes while the link was blackholed', async () => {
  await withLab(async (lab) => {
    const dialer = await openConnection(lab);
    lab.links.set(...FORWARD, { kind: 'silent' });
    lab.links.heal();
    dialer.socket.write('!');
    await eventually('the byte', () => (lab.listener.text.endsWith('!') ? true : undefined));
  });
});

test('the chaos proxy delivers all bytes in order when a paused link resumes', async () => {
  await withLab(async (lab) => {
    const dialer = await openConnection(lab);
    lab.links.set(...FORWARD, { kind: 'held' });
    dialer.socket.write('one ');
    await waitForDelivery();
    dialer.socket.write('two ');
    // This exceeds the proxy's queue limit, so the rest stays in the sender's buffers.
    dialer.socket.write('x'.repeat(5_000_000));
    dialer.socket.end();
    await waitForDelivery();
    assert.is(lab.listener.text, hello.toString('latin1'));
    lab.links.heal();
    await eventually('all of it', () => (lab.listener.connections[0]!.ended ? true : undefined));
    assert.is(lab.listener.text.length, hello.length + 8 + 5_000_000);
    assert.ok(lab.listener.text.startsWith(`${hello.toString('latin1')}one two xxx`));
  });
});

/** Measures how long `sizeBytes` bytes take to cross a link with the given fault. */
async function transferTimeMs(fault: LinkFault, sizeBytes: number): Promise<number> {
  let elapsedMs = 0;
  await withLab(async (lab) => {
    const dialer = await openConnection(lab);
    lab.links.set(...FORWARD, fault);
    const beganMs = performance.now();
    dialer.socket.write('x'.repeat(sizeBytes));
    await eventually('the bytes', () =>
      lab.listener.text.length === hello.length + sizeBytes ? true : undefined,
    );
    elapsedMs = performance.now() - beganMs;
  });
  return elapsedMs;
}

test('the chaos proxy delays bytes by the configured latency and jitter', async () => {
  const elapsedMs = await transferTimeMs({ kind: 'delayed', delayMs: 200, jitterMs: 100 }, 10);
  assert.ok(elapsedMs >= 245, `${elapsedMs} ms`);
});

test('the chaos proxy throttles a link to the configured rate', async () => {
  const elapsedMs = await transferTimeMs({ kind: 'throttled', bytesPerSecond: 1_000_000 }, 400_000);
  assert.ok(elapsedMs >= 390, `${elapsedMs} ms`);
});

test("the chaos proxy delivers an old connection's bytes after a newer one's, then closes it", async () => {
  await withLab(async (lab) => {
    const old = await openConnection(lab);
    lab.links.set(...FORWARD, { kind: 'held' });
    old.socket.write('old');
    await waitForDelivery();
    assert.is(lab.links.overtake(...FORWARD, 400), 1);
    lab.links.heal();
    await eventually('the reset of the dialing end', () => (old.error === 'ECONNRESET' ? true : undefined));
    const young = await openConnection(lab);
    young.socket.write('young');
    await eventually('the old bytes', () => (lab.listener.text.includes('old') ? true : undefined));
    assert.ok(lab.listener.text.indexOf('young') < lab.listener.text.indexOf('old'), 'overtaken');
    assert.is(lab.listener.connections[0]!.text, `${hello.toString('latin1')}old`);
    const [first] = lab.listener.connections;
    // A reset that immediately follows data can surface as a normal end of stream.
    await eventually('the end of the old connection', () =>
      first!.error === 'ECONNRESET' || first!.ended ? true : undefined,
    );
    assert.is(lab.listener.connections[1]!.error, undefined);
  });
});

test('the chaos proxy leaves a connection alone when the fault is on another link', async () => {
  await withLab(async (lab) => {
    const dialer = await openConnection(lab);
    lab.links.set('node-1', 'node-3', { kind: 'cut' });
    lab.links.set('node-3', 'node-2', { kind: 'silent' });
    dialer.socket.write('!');
    await eventually('the byte', () => (lab.listener.text.endsWith('!') ? true : undefined));
  });
});

test('the chaos proxy resets a connection that uses an unknown protocol', async () => {
  await withLab(async (lab) => {
    const dialer = await lab.dial();
    await eventually('the hello to pass', () => (lab.listener.text.length > 0 ? true : undefined));
    const stranger = connect(dialer.socket.remotePort!, '127.0.0.1');
    let error: string | undefined;
    stranger.on('error', (reason: NodeJS.ErrnoException) => {
      error = reason.code;
    });
    stranger.write('GET / HTTP/1.1\r\n\r\n');
    await eventually('a reset', () => (error === 'ECONNRESET' ? true : undefined));
  });
});

test('the chaos proxy identifies a client by the name in its HELLO frame', () => {
  const writer = new ByteWriter();
  const start = beginFrame(writer, OPCODE.HELLO, 0);
  writeHello(writer, { minVersion: 1, maxVersion: 1, maxFrameBytes: 4096, name: 'client-3' });
  endFrame(writer, start);
  const bytes = writer.copy();
  for (let length = 0; length < bytes.length; length++)
    assert.is(clientName(bytes.subarray(0, length)), undefined);
  assert.is(clientName(bytes), 'client-3');
});

test.run();
