/**
 * The minimum-cost baseline for linearizable gets. The leader answers a batch of keys once one of its two
 * followers has echoed a byte that was sent after the keys arrived. It has no frames, request ids or index.
 * The client copies each value into an ArrayBuffer of its own, as Kvorum's does.
 */
import { createServer, type Socket } from 'node:net';
import { KEY_BYTES } from '../../cases/engine/data.ts';
import { VALUE_BYTES } from '../../harness/load.ts';
import { batchPerTurn, dial, HOST } from './bare_log_stream.ts';

const HEARTBEAT = new Uint8Array(1);
const VALUE = Buffer.alloc(VALUE_BYTES, 1);

/** Serves as the leader of these followers, or as a follower if there are none. */
export async function serveReads(port: number, followerPorts: readonly number[]): Promise<void> {
  const followers = await Promise.all(followerPorts.map(dial));
  const server = createServer({ noDelay: true }, (sender) => {
    if (followers.length > 0) lead(sender, followers);
    else sender.on('data', (heartbeats) => sender.write(heartbeats));
  });
  await new Promise<void>((resolve) => server.listen(port, HOST, resolve));
}

function lead(client: Socket, followers: readonly Socket[]): void {
  /** The number of gets in each unconfirmed round, oldest first. */
  const rounds: number[] = [];
  let confirmed = 0;
  let unreadBytes = 0;
  const startRound = (keys: Buffer): void => {
    unreadBytes += keys.length;
    rounds.push(Math.floor(unreadBytes / KEY_BYTES));
    unreadBytes %= KEY_BYTES;
    for (const follower of followers) follower.write(HEARTBEAT);
  };
  for (const follower of followers) {
    let echoes = 0;
    follower.on('data', ({ length }) => {
      for (echoes += length; confirmed < echoes; confirmed++)
        client.write(Buffer.allocUnsafe(rounds.shift()! * VALUE_BYTES).fill(VALUE));
    });
  }
  client.on('data', batchPerTurn(startRound));
}

/** Returns the `get` of a client that is connected to the leader. */
export function readsFrom(leader: Socket): (key: Uint8Array) => Promise<Uint8Array> {
  const send = batchPerTurn((bytes) => leader.write(bytes));
  const waiting: ((value: Uint8Array) => void)[] = [];
  let partial: Buffer = Buffer.alloc(0);
  leader.on('data', (received: Buffer) => {
    const bytes = partial.length === 0 ? received : Buffer.concat([partial, received]);
    const { buffer, byteOffset } = bytes;
    const count = Math.floor(bytes.length / VALUE_BYTES);
    for (const [i, resolve] of waiting.splice(0, count).entries())
      resolve(new Uint8Array(buffer, byteOffset + i * VALUE_BYTES, VALUE_BYTES).slice());
    partial = bytes.subarray(count * VALUE_BYTES);
  });
  return (key) =>
    new Promise((resolve) => {
      waiting.push(resolve);
      send(key);
    });
}
