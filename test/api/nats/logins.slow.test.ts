/** The limit on failed logins applies over NATS, where all clients count as one address. */
// needs: nats-server
import * as assert from 'uvu/assert';
import { connect } from '../../../src/client/connect.ts';
import { requireBinaries } from '../../support/binaries.ts';
import { base64 } from '../../support/bytes.ts';
import { test } from '../../support/suite.ts';
import { NatsLab } from './nats_lab.ts';

const binaries = requireBinaries(['nats-server']);

if (binaries !== undefined)
  test('limits password checks for concurrent failed NATS logins, and still accepts tokens', async () => {
    await using lab = await NatsLab.start(binaries['nats-server'], { rates: { failedLoginsPerMinute: 3 } });
    const call = (name: string, authorization: string, body = '{}') =>
      lab.message(name, body, {
        timeoutMs: 30_000,
        headers: { 'Content-Type': 'application/json', authorization },
      });
    const { auth } = lab.testServer.server.service;
    await auth.change({ type: 'userAdd', user: 'root', password: 'right' });
    await auth.change({ type: 'userGrantRole', user: 'root', role: 'root' });
    await auth.change({ type: 'enable' });
    const { token } = (await call('authenticate', `Basic ${base64('root:right')}`)).json<{
      token: string;
    }>();
    const answers = await Promise.all(
      Array.from({ length: 12 }, () => call('scan', `Basic ${base64('root:wrong')}`)),
    );
    const codes = answers.map(({ headers }) => headers?.get('Kvorum-Code')).sort();
    assert.equal(codes, [...Array(3).fill('AUTH_FAILED'), ...Array(9).fill('RATE_LIMITED')]);
    assert.equal((await call('scan', `Bearer ${token}`)).json<{ entries: [] }>().entries, []);
    const overTcp = await connect({ endpoints: [lab.testServer.tcp], user: 'root', password: 'right' });
    await overTcp.close();
  });

test.run();
