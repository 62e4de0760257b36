/** Tests the logins and timeouts of a command that opens its directory itself. */
import * as assert from 'uvu/assert';
import { connectBy, routeOf } from '../../src/cli/endpoints.ts';
import { ownStore } from '../../src/cli/own_store.ts';
import { open } from '../../src/embedded/open.ts';
import { parseConfig } from '../../src/foundation/settings/config.ts';
import type { Service } from '../../src/service/service.ts';
import { rejects } from '../support/outcomes.ts';
import { temporaryDirectory } from '../support/processes.ts';
import { test } from '../support/suite.ts';

test("needs no connection, and has a user's rights when it logs in", async () => {
  const data = temporaryDirectory();
  await (await open({ path: data })).close();
  const route = { ...(await routeOf({ data })), dial: () => assert.unreachable('it dialled') as never };
  const ann = { user: 'ann', password: 'a long password', timeoutMs: 30_000 };
  try {
    // Without authentication, any login is accepted.
    await using admin = await connectBy(route, ann);
    await admin.put('a', '1');
    for (const user of ['root', 'ann']) await admin.auth.addUser(user, ann.password);
    await admin.auth.grantRole('root', 'root');
    await admin.auth.enable();
    await rejects(connectBy(route, { ...ann, password: 'another password' }), 'AUTH_FAILED');
    await using denied = await connectBy(route, { ...ann, password: () => ann.password });
    await rejects(denied.get('a'), 'PERMISSION_DENIED');
    await rejects(denied.put('a', '2'), 'PERMISSION_DENIED');
    await rejects(denied.snapshot(), 'PERMISSION_DENIED');
    for (const login of [{ ...ann, user: 'root' }, {}]) {
      await using allowed = await connectBy(route, login);
      assert.is(
        String(await allowed.get('a', { timeoutMs: 30_000 }).then((value) => Buffer.from(value!))),
        '1',
      );
    }
  } finally {
    await route.close();
  }
});

test("ends a call at the command's timeout when the node does not answer", async () => {
  const never = () => new Promise(() => undefined);
  const service = { get: never, write: never, auth: { status: never } } as unknown as Service;
  await using store = await ownStore(service, parseConfig({}), { timeoutMs: 20 });
  const calls = [store.get('a'), store.put('b', '1'), store.auth.status()];
  for (const error of await Promise.all(calls.map((call) => rejects(call, 'TIMEOUT'))))
    assert.match(error.message, 'after 20 ms');
});

test.run();
