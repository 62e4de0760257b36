/** Tests the client against a node before release 0.4.0, which cuts the result of a large `txn`. */
import * as assert from 'uvu/assert';
import { rejects } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';
import { withSlowLink } from './slow_link.ts';

test('fails a txn instead of reporting a key as missing when the node has cut its get', () =>
  withSlowLink(1e9, async ({ store, service }) => {
    await store.put('job', 'payload');
    const write = service.write.bind(service);
    service.write = async (...call) => {
      const result = await write(...call);
      if (result.type !== 'txn') return result;
      const results = result.results.map((one) =>
        one.type === 'range' && one.count > 0 ? { ...one, records: [], more: true } : one,
      );
      return { ...result, results };
    };
    const get = (key: string) => store.txn({ then: [{ type: 'get', key }] });
    assert.equal((await get('none')).results, [{ type: 'get', entry: undefined }]);
    assert.is((await rejects(get('job'), 'REQUEST_TOO_LARGE')).maybeApplied, true);
  }));

test.run();
