/** Tests the count with which an import checks its copy, in virtual time. */
import * as assert from 'uvu/assert';
import { countKeys } from '../../../src/transfer/etcd/live_import.ts';
import { withSlowLink } from '../../client/slow_link.ts';
import { rejects } from '../../support/outcomes.ts';
import { test } from '../../support/suite.ts';

const KEYS = 700;
const KEY_MS = 1_000;
const { signal } = new AbortController();

test('counts the keys when that takes the node more than ten minutes', () =>
  withSlowLink(1e9, async ({ store, service, sleep }) => {
    for (let key = 0; key < KEYS; key++) await store.put(String(key), 'x');
    service.before = (name) => (name === 'range' ? sleep(KEYS * KEY_MS) : undefined);
    service.scan = async (request) => {
      await sleep(KEY_MS);
      return service.store.scan({ ...request, limit: 1 });
    };
    assert.is(await countKeys(store, signal), KEYS);
  }));

test('ends the count when the node stops answering', () =>
  withSlowLink(1e9, async ({ store, service }) => {
    service.scan = () => new Promise(() => undefined);
    await rejects(countKeys(store, signal), 'TIMEOUT');
  }));

test.run();
