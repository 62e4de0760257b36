/** Tests which attempt the timeout of a repeated call names. */
import * as assert from 'uvu/assert';
import { KvError } from '../../src/foundation/errors.ts';
import { connect } from '../../src/index.ts';
import { withListener } from '../api/raw_client.ts';
import { failureOf } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';

test('names the limit that refused a call when its deadline cuts the next attempt short', () =>
  withListener(async ({ address }, service) => {
    const store = await connect({ endpoints: [address] });
    let gets = 0;
    let finish = (): void => undefined;
    const finished = new Promise<void>((resolve) => (finish = resolve));
    service.before = (name) => {
      if (name !== 'get') return undefined;
      if (++gets === 1) throw new KvError('OVERLOADED', 'a limit is reached');
      return finished;
    };
    try {
      const { code, message } = await failureOf(store.get('k', { timeoutMs: 500 }));
      assert.is(code, 'TIMEOUT');
      assert.match(message, 'OVERLOADED: a limit is reached');
    } finally {
      finish();
      await store.close();
    }
  }));

test.run();
