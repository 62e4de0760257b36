/** Runs the manual's configuration for clients in another NATS account. */
// needs: nats-server
import * as assert from 'uvu/assert';
import { connect } from '../../../src/client/connect.ts';
import { requireBinaries } from '../../support/binaries.ts';
import { test } from '../../support/suite.ts';
import { until } from '../../support/waiting.ts';
import { blocksOf } from '../../system/docs/blocks.ts';
import { NatsLab } from './nats_lab.ts';

const binaries = requireBinaries(['nats-server']);

if (binaries !== undefined)
  test('serves calls, watches and the client library through the documented NATS account export', async () => {
    const config = blocksOf('docs/operations/nats.md').find(({ text }) =>
      text.startsWith('accounts {'),
    )!.text;
    const node = { nats: { user: 'node-1', password: 'node-password' } };
    await using lab = await NatsLab.start(binaries['nats-server'], node, config, {
      user: 'app',
      pass: 'app-password',
    });
    const nats = { servers: [lab.nats.address], user: 'app', password: 'app-password' };
    await using store = await connect({ nats, timeoutMs: 10_000 });
    // Together the values exceed the flow control windows, so acknowledgements must cross the accounts.
    const value = 'x'.repeat(600_000);
    const first = await lab.put('key', value);
    for (let i = 0; i < 4; i++) await store.put('key', value);
    for await (const { revision } of store.watch({ key: 'key', fromRevision: first }))
      if (revision === first + 4) break;

    let revision = 0;
    const fields = JSON.stringify({ key: 'key', from: first });
    const watching = (async () => {
      for await (const message of lab.stream('watch', fields, {
        headers: { 'Content-Type': 'application/json' },
      }))
        if (message.data.length > 0) ({ revision } = message.json<{ revision: number }>());
    })();
    await until(() => revision === first + 4, 'the last event');
    assert.is((await store.get('key'))?.length, value.length);
    await lab.client.close();
    await watching;
  });

test.run();
