/** Tests a member's own store against a slow cluster, in virtual time. */
import * as assert from 'uvu/assert';
import { ATTEMPT_TIMEOUT_MS } from '../../src/client/cluster/call.ts';
import { KvError } from '../../src/foundation/errors.ts';
import { parseConfig } from '../../src/foundation/settings/config.ts';
import { MemberStore } from '../../src/server/member_store.ts';
import { FakeService } from '../api/fake_service.ts';
import { text } from '../support/bytes.ts';
import { test } from '../support/suite.ts';
import { blockFor, testPorts, useVirtualTime } from '../support/virtual_time.ts';

useVirtualTime();

const COMMIT_MS = 3 * ATTEMPT_TIMEOUT_MS;

test('completes a write that takes the cluster longer than a first attempt may', async () => {
  const service = new FakeService();
  const write = service.write.bind(service);
  service.write = async (command, options) => {
    const timeoutMs = options?.timeoutMs ?? Number.POSITIVE_INFINITY;
    blockFor(Math.min(timeoutMs, COMMIT_MS));
    if (timeoutMs < COMMIT_MS) throw new KvError('TIMEOUT', 'not committed yet', { maybeApplied: true });
    return write(command, options);
  };
  const member = new MemberStore({
    service,
    config: parseConfig({ node: { requestTimeoutMs: 60_000 } }),
    ports: testPorts,
    tracer: undefined,
    strict: undefined,
    ended: new Promise(() => undefined),
  });
  try {
    await member.store.put('key', 'value');
    assert.is(text(await member.store.get('key')), 'value');
  } finally {
    await member.close();
  }
});

test.run();
