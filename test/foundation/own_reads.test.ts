/** Tests that a socket which reads into the thread's buffer behaves like any other. */
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { connect, createServer, type Socket } from 'node:net';
import * as assert from 'uvu/assert';
import { findOnreadFields, keptRead, useOwnReads } from '../../src/foundation/streams/own_reads.ts';
import { test } from '../support/suite.ts';
import { until } from '../support/waiting.ts';

async function connected(): Promise<[sender: Socket, accepted: Socket]> {
  const server = createServer().listen(0, '127.0.0.1');
  await once(server, 'listening');
  const sender = connect((server.address() as { port: number }).port, '127.0.0.1');
  const [accepted] = await once(server, 'connection');
  server.close();
  return [sender, accepted];
}

const RUNTIMES = { 'has the fields': undefined, 'lacks them': findOnreadFields(() => ({})) };

for (const [name, fields] of Object.entries(RUNTIMES)) {
  const adopt = (socket: Socket): void =>
    assert.is(useOwnReads(socket, fields), fields !== null && process.platform !== 'win32');

  test(`delivers chunks that stay as they are when the runtime ${name}`, async () => {
    const pairs = [await connected(), await connected()];
    await Promise.all(
      pairs.map(async ([sender, accepted]) => {
        const [sent, chunks] = [randomBytes(3_000_000), [] as Buffer[]];
        adopt(accepted);
        accepted.on('data', (chunk: Buffer) => chunks.push(chunk));
        sender.write(sent.subarray(0, 10));
        await until(() => chunks.length > 0);
        sender.end(sent.subarray(10));
        await once(accepted, 'close');
        assert.ok(Buffer.concat(chunks).equals(sent));
      }),
    );
  });

  test(`leaves the bytes to the kernel while it is paused when the runtime ${name}`, async () => {
    const [sender, accepted] = await connected();
    let bytes = 0;
    adopt(accepted);
    accepted.on('data', (chunk) => (bytes += chunk.length)).pause();
    sender.end(Buffer.alloc(30_000_000));
    await until(() => accepted.readableLength >= accepted.readableHighWaterMark);
    for (let turn = 0; turn < 50; turn++) await new Promise(setImmediate);
    assert.ok(bytes === 0 && accepted.bytesRead <= 256 * 1024, `${bytes}, ${accepted.bytesRead}`);
    await once(accepted.resume(), 'close');
    assert.is(bytes, 30_000_000);
  });

  test(`reads no further ahead when it is resumed only for a moment when the runtime ${name}`, async () => {
    const [sender, accepted] = await connected();
    adopt(accepted);
    accepted.on('data', () => accepted.pause());
    sender.write(Buffer.alloc(30_000_000));
    for (let turn = 0; turn < 200; turn++) {
      accepted.resume().pause();
      await new Promise(setImmediate);
    }
    const aheadBytes = accepted.readableLength;
    for (const socket of [sender, accepted]) socket.destroy();
    assert.ok(aheadBytes > 0 && aheadBytes <= 256 * 1024, String(aheadBytes));
  });

  test(`notices its peer's end while it is paused when the runtime ${name}`, async () => {
    const [sender, accepted] = await connected();
    adopt(accepted);
    accepted.on('data', () => accepted.pause());
    sender.write('a');
    await until(() => accepted.isPaused());
    sender.destroy();
    await until(() => accepted.destroyed);
  });
}

test('lends chunks whose kept parts stay as they are, also across pauses', async () => {
  const [sender, accepted] = await connected();
  const [sent, parts] = [randomBytes(3_000_000), [] as Uint8Array[]];
  useOwnReads(accepted, undefined, true);
  accepted.on('data', (chunk: Buffer) => {
    parts.push(keptRead(chunk.subarray(0, 1)), keptRead(chunk.subarray(1)));
    if (parts.length % 10 !== 0) return;
    accepted.pause();
    setImmediate(() => accepted.resume());
  });
  sender.end(sent);
  await once(accepted, 'close');
  assert.ok(Buffer.concat(parts).equals(sent));
});

test('leaves a stream alone that is no connected socket', () => {
  assert.equal([useOwnReads({}), useOwnReads(undefined)], [false, false]);
});

test.run();
