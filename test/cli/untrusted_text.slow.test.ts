/** Tests that names stay one line in the command line's output, and that passwords stay out of it. */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import { pinoLogger } from '../../src/foundation/observability/pino_logger.ts';
import { startTestServer } from '../api/conformance/one_server.ts';
import { Command, killAll, kvorum, reuseCommandProcess, temporaryDirectory } from '../support/processes.ts';
import { test } from '../support/suite.ts';

reuseCommandProcess();

const NAME = 'ann\nforged\r\u001b[2J\u009b\u2028\u202e';
const SECRET = 'hunter2';
const root = temporaryDirectory();

function isHarmless(output: string): boolean {
  return !/^forged/m.test(output) && ![...'\r\u001b\u009b\u2028\u202e'].some((char) => output.includes(char));
}

test.after(killAll);

test('escapes line breaks and terminal control characters when printing names and keys', async () => {
  const one = await startTestServer();
  const store = one.embedded();
  const unsafe: string[] = [];
  try {
    await store.auth.addUser(NAME, undefined);
    await store.auth.addRole(NAME);
    await store.auth.grantRole(NAME, NAME);
    const lease = await store.leases.grant({ ttlMs: 600_000 });
    for (const key of [NAME, 'a\u2028forged\u202e']) await store.put(key, '', { lease: lease.id });
    const record = { time: NAME, event: 'call', user: NAME.slice(-3), text: NAME };
    writeFileSync(join(root, 'audit-001.jsonl'), `${JSON.stringify(record)}\n`);
    for (const args of [
      ['user', 'list'],
      ['user', 'list', '--json'],
      ['user', 'get', NAME],
      ['role', 'list'],
      ['role', 'add', `${NAME}2`],
      ['role', 'add', NAME],
      ['lease', 'ttl', lease.id.toString(16).padStart(16, '0'), '--keys'],
      ['ls'],
      ['du'],
      ['audit', 'show', root],
      ['audit', 'show', root, '--json'],
      ['check', NAME],
    ]) {
      const { stdout, stderr } = await kvorum(['--endpoints', one.tcp, ...args]);
      assert.match(stdout + stderr, /ann|base64:/);
      if (!isHarmless(stdout + stderr)) unsafe.push(args.join(' '));
      if (args.includes('--json')) assert.match(JSON.stringify(JSON.parse(stdout)), JSON.stringify(NAME));
    }
    for (const args of [
      ['lock', `${NAME}1`],
      ['elect', `${NAME}2`, 'value'],
    ]) {
      const holder = new Command(['--endpoints', one.tcp, ...args]);
      await holder.line(/./);
      if (!isHarmless((await holder.stop()).stdout)) unsafe.push(args.join(' '));
    }
  } finally {
    await store.close();
    await one.stop();
  }
  assert.equal(unsafe, []);
});

test('keeps a name with line breaks on one log line, in JSON and text format', () => {
  for (const format of ['json', 'text'] as const) {
    let output = '';
    const write = (line: string): void => {
      output += line;
    };
    pinoLogger('info', {}, { format, output: { write } }).warn(NAME, { user: NAME });
    assert.ok(isHarmless(output), format);
    if (format === 'json') assert.is(JSON.parse(output).user, NAME);
  }
});

test('redacts the password when an error quotes an argument or a file', async () => {
  const yaml = (name: string, password: string): string => {
    writeFileSync(join(root, name), `nats:\n  password: ${password}\n`);
    return join(root, name);
  };
  const leaks: string[] = [];
  for (const args of [
    ['get', 'a', '--endpoints', `https://ann:${SECRET}@host:1`],
    ['get', 'a', '--json', '--endpoints', `ann:${SECRET}@host:1`],
    ['get', 'a', `--password=${SECRET}`],
    ['backup', 'list', '--to', `s3://ann:${SECRET}@/x`],
    ['config', 'print', '--listen', `ann:${SECRET}@host:1`],
    ['config', 'check', yaml('alias.yaml', `*${SECRET}`)],
    ['config', 'check', yaml('block.yaml', `|${SECRET}`)],
  ]) {
    const { status, stdout, stderr } = await kvorum(args);
    if (status !== 1 || (stdout + stderr).includes(SECRET)) leaks.push(stderr);
  }
  assert.equal(leaks, []);
});

test('removes passwords from process.argv, which tracing libraries export', async () => {
  const hook = 'data:text/javascript,process.on("exit", () => console.log(process.argv.join(" ")))';
  const args = ['config', 'print', '--given', '--nats', `nats://a:${SECRET}@host`, '--user', `b:${SECRET}`];
  const { stdout } = await kvorum(args, { nodeFlags: ['--import', hook] });
  assert.match(stdout, '--nats nats://***@host --user b:***');
  assert.not.match(stdout, SECRET);
});

test.run();
