/** Public names work in their current and their former spelling. */

import * as assert from 'uvu/assert';
import {
  effectiveSettings,
  environmentSettings,
  unknownVariables,
} from '../../src/cli/config/effective_settings.ts';
import { parseConfig } from '../../src/foundation/settings/config.ts';
import { open, type StoreUpkeep } from '../../src/index.ts';
import { simConfig } from '../../src/sim/machines/sim_config.ts';
import { test } from '../support/suite.ts';

test('accepts the old API names upkeep, counted and is for maintenance, withTotal and op', async () => {
  const store = await open({ memory: true });
  try {
    for (const key of ['a', 'a', 'b', 'c']) await store.put(key, 'x');
    const upkeep: StoreUpkeep = store.upkeep;
    await upkeep.setQuota('q/', { maxKeys: 7 });
    assert.is((await store.maintenance.quotas())[0]?.maxKeys, 7);
    const count = async (more: object) => (await store.range({ prefix: '', limit: 1, ...more })).count;
    assert.equal(
      [await count({ withTotal: true }), await count({ counted: true }), await count({})],
      [3, 3, 1],
    );
    const holds = async (more: object) =>
      (await store.txn({ compare: [{ key: 'a', version: 1, ...more }], then: [] })).succeeded;
    assert.equal([await holds({ op: '>' }), await holds({ is: '>' }), await holds({})], [true, true, false]);
  } finally {
    await store.close();
  }
});

test('merges the deprecated config section "door" into "server"', () => {
  const { server } = parseConfig({
    server: { maxConnections: 5, idleTimeoutMs: 2_000 },
    door: { maxConnections: 6 },
  });
  assert.equal([server.maxConnections, server.idleTimeoutMs], [6, 2_000]);
  assert.is(simConfig({ door: { maxConnections: 6 } }).door.maxConnections, 6);
  assert.throws(() => parseConfig({ door: 'text' }), /server is/);
});

test("a later config source wins under a setting's old or new name, and errors use the given name", () => {
  const former = environmentSettings({ KVORUM_DOOR_MAX_CONNECTIONS: '5' });
  const current = environmentSettings({ KVORUM_SERVER_MAX_CONNECTIONS: '6' });
  assert.is(effectiveSettings([former, current]).config.server.maxConnections, 6);
  assert.is(effectiveSettings([current, former]).config.server.maxConnections, 5);
  const wrong = { KVORUM_DOOR_MAX_CONNECTIONS: 'many' };
  assert.throws(() => effectiveSettings([environmentSettings(wrong)]), /^KVORUM_DOOR_MAX_CONNECTIONS: /);
  assert.equal(unknownVariables(wrong), []);
});

test.run();
