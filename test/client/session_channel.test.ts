/** Tests that a write gives its sequence number back, however it fails. */
import * as assert from 'uvu/assert';
import { withSessions } from '../../src/client/retries/session_channel.ts';
import type { Channel } from '../../src/client/types/channel.ts';
import { realPorts } from '../../src/real_ports.ts';
import { decodeCommand, encodePut } from '../../src/wire/commands/command_codec.ts';
import { test } from '../suite.ts';

test('a put that cannot be encoded does not block later writes', async () => {
  const write: Channel['write'] = async (command) =>
    decodeCommand(command).type === 'openSession'
      ? { type: 'session', revision: 1, session: 7 }
      : { type: 'put', revision: 2, previous: undefined };
  const remote = { needsSession: true, write } as Channel;
  const channel = withSessions(remote, { ports: realPorts(), maxSessionResults: 1, timeoutMs: 200 });
  const put = async () => (await channel.write(encodePut('k', 'v', 0, 0, 0, 0), {})).type;
  assert.is(await put(), 'put');
  const tooLargeToAllocate = Object.defineProperty(encodePut('k', 'v', 0, 0, 0, 0), 'length', {
    value: 2 ** 53 - 1,
  });
  const putTooLarge = async () => channel.write(tooLargeToAllocate, {});
  assert.instance(await putTooLarge().catch((error: unknown) => error), RangeError);
  assert.is(await put(), 'put');
});

test.run();
