/**
 * Tests that every door rate-limits password guessing, and that the server warns at startup if other users
 * can read its data directory.
 */
import { chmodSync, mkdirSync, readdirSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { Etcd3 } from 'etcd3';
import * as assert from 'uvu/assert';
import { messageOf } from '../../src/errors.ts';
import { connect } from '../../src/index.ts';
import { type Server, startServer } from '../../src/server.ts';
import { temporaryDirectory } from '../end_to_end/processes.ts';
import { RecordedLogger } from '../recorded_logger.ts';
import { test } from '../suite.ts';

const DIRECTORY_WARNING = 'other users of this machine can read the data directory';
const MAX_FAILED_LOGINS = 3;
const door = { clientListen: '127.0.0.1:0', peerListen: '127.0.0.1:0', etcdListen: '127.0.0.1:0' };
const config = {
  door,
  storage: { durability: 'os' as const },
  rates: { failedLoginsPerMinute: MAX_FAILED_LOGINS },
};

let server: Server;
const logger = new RecordedLogger();
const path = join(temporaryDirectory(), 'node');

test.before(async () => {
  server = await startServer({ path, logger, config });
  await server.whenLed(10_000);
  const { auth } = server.service;
  for (const user of ['root', 'ann']) await auth.change({ type: 'userAdd', user, password: 'right' });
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
  kvorum: /too many logins have failed; try again in [1-5] s/,
};

for (const [name, login] of Object.entries(LOGINS))
  test(`wrong passwords are refused unchecked after some have failed: ${name}`, async () => {
    // The limit applies whether or not the user exists.
    const user = name === 'rest' ? 'ann' : `nobody-${name}`;
    for (let i = 0; i < MAX_FAILED_LOGINS; i++)
      assert.not.match(await login(user, 'wrong'), RATE_LIMIT_ERRORS[name]!);
    assert.match(await login(user, 'right'), RATE_LIMIT_ERRORS[name]!);
    assert.not.match(await login('root', 'right'), RATE_LIMIT_ERRORS[name]!, 'others log in');
  });

if (process.platform !== 'win32')
  test('a new data directory is for its user alone; one that others can read is used, with a warning', async () => {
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
