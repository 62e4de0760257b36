/** Tests that no node answers a request with the result of another that had the same `Idempotency-Key`. */
import * as assert from 'uvu/assert';
import { messageOf } from '../../../src/foundation/errors.ts';
import { decodeState, encodeState } from '../../../src/wire/state_codec.ts';
import { httpOf } from '../../client/options/http_in_process.ts';
import { type ClusterLab, type LabNode, withLab } from '../../node/cluster_lab.ts';
import { test } from '../../support/suite.ts';
import { useVirtualTime } from '../../support/virtual_time.ts';

useVirtualTime();

type Request = readonly [method: string, url: string, body?: string, headers?: Record<string, string>];
const REUSED = /^400 .*was already used for a different write/;
const put = (value: string): string => JSON.stringify({ type: 'put', key: 't', value });
/** Each differs from its neighbour in one respect. Some fail, and the store keeps that result too. */
const REQUESTS: readonly Request[] = [
  ['PUT', '/v1/kv/a', '1'],
  ['PUT', '/v1/kv/a', '2'],
  ['PUT', '/v1/kv/b', '2'],
  ['PUT', '/v1/kv/b?ttl=1h', '2'],
  ['PUT', '/v1/kv/b', '2', { 'if-match': '*' }],
  ['PUT', '/v1/kv/b', '2', { 'if-none-match': '*' }],
  ['PUT', '/v1/kv/b?lease=1', '2'],
  ['DELETE', '/v1/kv/a'],
  ['DELETE', '/v1/kv/missing'],
  ['POST', '/v1/batch', `{"operations":[${put('1')}]}`],
  ['POST', '/v1/txn', `{"compare":[],"then":[${put('2')}]}`],
  ['POST', '/v1/leases?ttl=1h&id=1'],
  ['POST', '/v1/leases?ttl=1h&id=2'],
  ['DELETE', '/v1/leases/1'],
  ['DELETE', '/v1/leases/2'],
  ['DELETE', '/v1/leases/3'],
];

/** Returns the body of the answer, after the status if that is an error. */
function send(
  lab: ClusterLab,
  { node }: LabNode,
  key: string | undefined,
  [method, url, body, more]: Request,
): Promise<string> {
  const headers = { ...more, ...(key !== undefined && { 'idempotency-key': key }) };
  return httpOf({ service: node.service, limits: { ...lab.config.limits, strict: false } })
    .send(method, url, { body, headers })
    .then(({ text }) => text, messageOf);
}
const openSession = async (lab: ClusterLab): Promise<number> =>
  JSON.parse(await send(lab, await lab.leader(), undefined, ['POST', '/v1/sessions'])).session;

test('rejects an Idempotency-Key used by another request, on every node and after a restart', () =>
  withLab(3, async (lab) => {
    const session = await openSession(lab);
    const follower = lab.follower(await lab.leader());
    const answers: string[] = [];
    for (const [at, request] of REQUESTS.entries())
      answers.push(await send(lab, follower, `${session}.${at + 1}`, request));
    assert.equal(
      answers.filter((answer) => answer.startsWith('400')),
      [],
    );
    const { stateMachine } = (await lab.leader()).node.parts.storage;
    const state = stateMachine.captureState();
    assert.equal(decodeState(encodeState(state)).sessions, state.sessions);

    const checkAll = async (): Promise<void> => {
      for (const node of lab.nodes.values())
        for (const [at, request] of REQUESTS.entries()) {
          const other = REQUESTS[(at + 1) % REQUESTS.length]!;
          assert.match(
            await send(lab, node, `${session}.${at + 1}`, other),
            REUSED,
            `${request} and ${other}`,
          );
          assert.is(await send(lab, node, `${session}.${at + 1}`, request), answers[at]);
        }
      assert.is((await lab.leader()).node.service.summary().revision, state.revision);
    };
    await checkAll();
    for (const id of [1, 2, 3]) await lab.stopNode(id);
    await Promise.all([1, 2, 3].map((id) => lab.startNode(id)));
    await lab.leader();
    await checkAll();
  }));

test.run();
