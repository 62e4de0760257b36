/**
 * Tests that every door rate-limits password guessing, and that the server warns at startup if other users
 * can read its data directory.
 */
import { chmodSync, mkdirSync, readdirSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { Etcd3 } from 'etcd3';
import * as assert from 'uvu/assert';
import { KvError, messageOf } from '../../src/foundation/errors.ts';
import { connect } from '../../src/index.ts';
import { type Server, startServer } from '../../src/server/start_server.ts';
import type { Middleware } from '../../src/service/pipeline.ts';
import { temporaryDirectory } from '../support/processes.ts';
import { RecordedLogger } from '../support/recorded_logger.ts';
import { test } from '../support/suite.ts';
import { eventually, until } from '../support/waiting.ts';

const DIRECTORY_WARNING = 'other users of this machine can read the data directory';
const MAX_FAILED_LOGINS = 3;
const door = { clientListen: '127.0.0.1:0', peerListen: '127.0.0.1:0', etcdListen: '127.0.0.1:0' };
const config = {
  server: door,
  storage: { durability: 'os' as const },
  rates: { failedLoginsPerMinute: MAX_FAILED_LOGINS },
};

let server: Server;
const logger = new RecordedLogger();
const path = join(temporaryDirectory(), 'node');

/** How logins ended at the node, which a client that times out does not learn. */
const verdicts: string[] = [];
const recordVerdicts: Middleware = {
  end({ operation }, _tookMs, error) {
    if (operation === 'auth.authenticate') verdicts.push(error instanceof KvError ? error.code : 'fine');
  },
};

test.before(async () => {
  server = await startServer({ path, logger, config, middleware: [recordVerdicts] });
  await server.whenLed(10_000);
  const { auth } = server.service;
  for (const user of ['root', 'ann', 'bob']) await auth.change({ type: 'userAdd', user, password: 'right' });
  await auth.change({ type: 'userGrantRole', user: 'root', role: 'root' });
  await auth.change({ type: 'enable' });
});
test.after(() => server.stop());

/** For each door, a function that logs in and returns the response as text. */
const LOGINS: Readonly<Record<string, (user: string, password: string) => Promise<string>>> = {
  async rest(user, password) {
    const authorization = `Basic ${Buffer.from(`${user}:${password}`).toString('base64')}`;
    const answer = await fetch(`http://${server.clientAddress}/v1/login`, {
      method: 'POST',
      headers: { authorization },
    });
    return `${answer.status} ${answer.headers.get('retry-after')} ${await answer.text()}`;
  },
  async json(name, password) {
    const body = JSON.stringify({ name, password });
    return (
      await fetch(`http://${server.etcdAddress}/v3/auth/authenticate`, { method: 'POST', body })
    ).text();
  },
  async grpc(username, password) {
    const etcd = new Etcd3({ hosts: `http://${server.etcdAddress}`, auth: { username, password } });
    try {
      return String(await etcd.get('a').string());
    } catch (error) {
      return messageOf(error);
    } finally {
      etcd.close();
    }
  },
  async kvorum(user, password) {
    try {
      const store = await connect({ endpoints: [server.clientAddress], user, password, timeoutMs: 2_000 });
      await store.close();
      return 'fine';
    } catch (error) {
      return messageOf(error);
    }
  },
};

/** The rate-limit error of each door. REST also sends Retry-After. */
const RATE_LIMIT_ERRORS: Readonly<Record<string, RegExp>> = {
  rest: /^429 [1-5] .*"RATE_LIMITED"/,
  json: /too many requests/,
  grpc: /too many requests/,
  kvorum: /too many failed logins; try again in [1-5] s/,
};

for (const [name, login] of Object.entries(LOGINS))
  test(`rejects logins without checking the password after repeated failures (${name})`, async () => {
    // The limit applies whether or not the user exists.
    const user = name === 'rest' ? 'ann' : `nobody-${name}`;
    for (let i = 0; i < MAX_FAILED_LOGINS; i++)
      assert.not.match(await login(user, 'wrong'), RATE_LIMIT_ERRORS[name]!);
    assert.match(await login(user, 'right'), RATE_LIMIT_ERRORS[name]!);
    assert.not.match(await login('root', 'right'), RATE_LIMIT_ERRORS[name]!, 'others log in');
  });

for (const [name, login] of Object.entries(LOGINS))
  test(`checks no more passwords than the failure limit on concurrent wrong logins (${name})`, async () => {
    verdicts.length = 0;
    await Promise.all(Array.from({ length: 8 }, () => login(`crowd-${name}`, 'wrong')));
    await until(() => verdicts.length >= 8, 'the node to answer them all');
    assert.is(verdicts.filter((code) => code !== 'RATE_LIMITED').length, MAX_FAILED_LOGINS, verdicts.join());
  });

/** Sends logins over REST together. Each resolves to its HTTP status. */
const restLogins = (count: number, user: string, password: string): Promise<string>[] =>
  Array.from({ length: count }, async () => (await LOGINS['rest']!(user, password)).slice(0, 3));

test('accepts more concurrent correct logins than the failure limit', async () => {
  assert.equal(await Promise.all(restLogins(8, 'root', 'right')), Array(8).fill('200'));
});

test('rejects a correct password that is queued after too many wrong ones', async () => {
  const wrong = restLogins(8, 'bob', 'wrong');
  await Promise.race(wrong);
  assert.equal(await Promise.all(restLogins(1, 'bob', 'right')), ['429']);
  await Promise.all(wrong);
});

test('checks only one of several concurrent logins after a lockout', async () => {
  // An earlier test has locked this name out.
  const statuses = await eventually('the lockout to end', async () => {
    const all = await Promise.all(restLogins(4, 'crowd-rest', 'wrong'));
    return all.includes('401') ? all : undefined;
  });
  assert.equal(statuses.sort(), ['401', '429', '429', '429']);
});

if (process.platform !== 'win32')
  test('creates the data directory owner-only, and warns when others can read an existing one', async () => {
    assert.is(statSync(path).mode & 0o777, 0o700);
    for (const file of readdirSync(path, { recursive: true, encoding: 'utf8' }))
      assert.is(statSync(join(path, file)).mode & 0o077, 0, file);
    assert.not(logger.messagesAt('warn').includes(DIRECTORY_WARNING));
    const open = join(temporaryDirectory(), 'my node');
    mkdirSync(open);
    chmodSync(open, 0o755);
    const told = new RecordedLogger();
    const other = await startServer({ path: open, logger: told, config });
    await other.stop();
    const warnings = told.lines.filter(({ message }) => message === DIRECTORY_WARNING);
    assert.equal(
      warnings.map(({ facts }) => facts),
      [{ directory: open, mode: '0755', correctWith: `chmod 700 '${open}'` }],
    );
  });

test.run();
