/** Tests which log lines reach a program that has set no logger. */
import * as assert from 'uvu/assert';
import { KvError } from '../../src/foundation/errors.ts';
import { processWarnings, weighty } from '../../src/foundation/observability/logger.ts';
import { realPorts } from '../../src/foundation/real_ports.ts';
import { PeerEventLogger } from '../../src/server/peer_event_logger.ts';
import { test } from '../support/suite.ts';
import { turns } from '../support/waiting.ts';

async function warningsOf(work: () => void): Promise<string[]> {
  const seen: string[] = [];
  const listener = ({ code, message }: Error & { code?: string }) => void seen.push(`${code} ${message}`);
  process.on('warning', listener);
  work();
  await turns(1);
  process.off('warning', listener);
  return seen;
}

test('the default logger emits a weighty warning with its cause and remedy, and drops others', async () => {
  const seen = await warningsOf(() => {
    processWarnings.warn('routine');
    processWarnings.warn('routine', { error: new Error('cause') });
    const fields = { error: new Error('cause'), correctWith: 'remedy' };
    processWarnings.warn('problem', weighty('KVORUM_DATA_AT_RISK', fields));
  });
  assert.equal(seen, ['KVORUM_DATA_AT_RISK problem: cause: remedy']);
});

test("warns once of another cluster or a rejection at a member's address, and never of a stranger", async () => {
  const { onEvent } = new PeerEventLogger(processWarnings, realPorts().clock);
  const seen = await warningsOf(() => {
    for (const code of ['CLUSTER_MISMATCH', 'CLUSTER_MISMATCH', 'UNAUTHENTICATED', 'UNAVAILABLE'] as const) {
      const error = new KvError(code, code);
      onEvent({ type: 'connectFailed', peer: 2, address: 'b:1', error, retryMs: 1 });
      onEvent({ type: 'incomingRefused', peer: 9, remote: 'c:1', code, reason: code });
    }
  });
  assert.equal(seen, [
    'KVORUM_SPLIT_CLUSTER connectFailed: CLUSTER_MISMATCH',
    'KVORUM_MEMBER_CUT_OFF connectFailed: UNAUTHENTICATED',
  ]);
});

test.run();
