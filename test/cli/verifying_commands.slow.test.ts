/** Tests that every verifying command passes sound input, and fails forged, empty and missing input. */
import { generateKeyPairSync } from 'node:crypto';
import * as fs from 'node:fs';
import { createServer } from 'node:net';
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import { connect } from '../../src/client/connect.ts';
import { silentLogger } from '../../src/foundation/observability/logger.ts';
import { chainedLine, FIRST_HASH } from '../../src/security/audit/chain.ts';
import { startServer } from '../../src/server/start_server.ts';
import type { Middleware } from '../../src/service/pipeline.ts';
import { Command, killAll, kvorum, reuseCommandProcess, temporaryDirectory } from '../support/processes.ts';
import { test } from '../support/suite.ts';
import { until } from '../support/waiting.ts';

reuseCommandProcess();

const root = temporaryDirectory();
const at = (name: string): string => join(root, name);
const LISTEN = { clientListen: '127.0.0.1:0', peerListen: '127.0.0.1:0', etcdListen: 'none' };
const LOG = 'audit-001.jsonl';
const MISSING = at('missing');
const EMPTY_FOLDER = temporaryDirectory();

function file(name: string, text: string | Buffer): string {
  fs.writeFileSync(at(name), text, { mode: 0o600 });
  return at(name);
}

function keyFiles(name: string): { readonly secret: string; readonly open: string } {
  const { privateKey, publicKey } = generateKeyPairSync('ed25519');
  return {
    secret: file(`${name}.key`, privateKey.export({ type: 'pkcs8', format: 'pem' })),
    open: file(`${name}.pub`, publicKey.export({ type: 'spki', format: 'pem' })),
  };
}
const [right, other] = [keyFiles('right'), keyFiles('other')];

/** Copies a folder and changes each file whose path matches. If `change` returns undefined, it is removed. */
function altered(
  name: string,
  paths: RegExp,
  change: (bytes: Buffer) => Buffer | string | undefined,
): string {
  const copy = temporaryDirectory();
  fs.cpSync(at(name), copy, { recursive: true });
  for (const entry of fs.readdirSync(copy, { recursive: true, encoding: 'utf8' })) {
    const path = join(copy, entry);
    if (!paths.test(entry) || !fs.statSync(path).isFile()) continue;
    const bytes = change(fs.readFileSync(path));
    if (bytes === undefined) fs.rmSync(path);
    else fs.writeFileSync(path, bytes);
  }
  return copy;
}
const flipped = (bytes: Buffer): Buffer => Buffer.from(bytes.map((byte, i) => (i === 40 ? byte ^ 1 : byte)));

/** Edits the audit log's records and computes the chain again, as anyone who can write the files can. */
const rechained = (edit: (records: string[]) => string[]): string =>
  altered('audit', /jsonl$/, (bytes) => {
    const lines = bytes.toString().trimEnd().split('\n');
    let previous = FIRST_HASH;
    return edit(lines.map((line) => line.slice(line.indexOf(',') + 1, line.lastIndexOf(','))))
      .map((fields, i) => {
        const { line, hash } = chainedLine(i + 1, fields, previous);
        previous = hash;
        return line;
      })
      .join('');
  });

type Case = readonly [args: readonly string[], status: number, output: RegExp];

async function expectAll(command: readonly string[], cases: readonly Case[]): Promise<void> {
  const wrong: string[] = [];
  for (const [args, expected, output] of cases) {
    const { status, stdout, stderr } = await kvorum([...command, ...args]);
    if (status !== expected || !output.test(stdout + stderr) || /\n +at /.test(stderr))
      wrong.push(`wanted ${expected} ${output}, got ${status} ${stdout}${stderr}`);
  }
  assert.equal(wrong, []);
}

test.before(async () => {
  const config = { server: LISTEN, audit: { directory: at('audit'), signKeyFile: right.secret } };
  const server = await startServer({ path: at('data'), logger: silentLogger, config });
  const store = await connect({ endpoints: [server.clientAddress], timeoutMs: 30_000 });
  await until(() => fs.existsSync(at(`audit/${LOG}`)) && fs.statSync(at(`audit/${LOG}`)).size > 0);
  await store.put('colour', 'blue');
  const archiver = new Command([
    '--endpoints',
    server.clientAddress,
    'backup',
    'start',
    '--to',
    at('archive'),
  ]);
  await until(() => /archived a snapshot/.test(archiver.stdout + archiver.stderr), 'a snapshot', 30_000);
  await archiver.stop();
  await store.close();
  await server.stop();
});
test.after(killAll);

test('audit verify fails when the log is forged, empty or missing, or the key is wrong', () => {
  const forge = (records: string[]): string[] => records.map((one) => one.replace('colour', 'other'));
  const isHead = (record: string): boolean => record.includes('"event":"head"');
  const key = ['--key', right.open];
  return expectAll(
    ['audit', 'verify'],
    [
      [[at('audit'), ...key, `--key=${other.open}`], 0, /^sound: .*signed up to/s],
      [[at('audit'), '--cert', 'client.pem', '--key', other.secret], 0, /signatures were not checked/],
      [[at('audit'), '--key', other.open], 1, /which was not provided/],
      [[at('audit'), '--key', MISSING], 2, /--key can't be read/],
      [[at('audit'), '--key', file('empty.pub', '')], 2, /must contain a public key/],
      [[rechained(forge), ...key], 1, /invalid signature in record/],
      [
        [
          rechained((all) =>
            forge(all)
              .filter((one) => !isHead(one))
              .slice(0, -1),
          ),
          ...key,
        ],
        1,
        /not signed/,
      ],
      [[rechained((all) => all.slice(0, -1)), ...key], 1, /ends with an unsigned stop record/],
      [[altered('audit', /jsonl$/, () => '')], 2, /no audit records/],
      [[EMPTY_FOLDER], 2, /no audit records/],
      [[MISSING], 2, /ENOENT/],
    ],
  );
});

test('audit show parses --since like every other time option', () =>
  expectAll(
    ['audit', 'show', at('audit'), '--operation', 'put', '--since'],
    [
      [['2 hours ago'], 0, /put colour/],
      [['3600000'], 1, /allowed: a time such as/],
      [['now'], 0, /^$/],
      [['2026-02-30'], 1, /allowed: a time such as/],
    ],
  ));

test('backup verify fails when the archive is forged, empty or missing', () =>
  expectAll(
    ['backup', 'verify', '--to'],
    [
      [[at('archive')], 0, /^sound/],
      [[altered('archive', /\.part$/, flipped)], 1, /checksum mismatch/],
      [[at('archive'), '--encrypt-key-file', file('backup.key', '5a'.repeat(32))], 1, /is not encrypted/],
      [[altered('archive', /\.(part|snapshot|log)$/, () => '')], 1, /NOT SOUND/],
      [[EMPTY_FOLDER], 1, /nothing to verify/],
      [[MISSING], 1, /does not exist/],
    ],
  ));

test('kvorum check fails when the data directory is forged, empty or missing', () => {
  const withoutFolders = altered('data', /^$/, () => undefined);
  for (const name of ['log', 'log.durable', 'tree'])
    fs.rmSync(join(withoutFolders, name), { recursive: true });
  const withoutData = temporaryDirectory();
  fs.cpSync(withoutFolders, withoutData, { recursive: true });
  fs.mkdirSync(join(withoutData, 'log'));
  return expectAll(
    ['check'],
    [
      [[at('data')], 0, /: sound\n/],
      [[altered('data', /\.log$|MANIFEST/, flipped)], 1, /\d damages?$/m],
      [[altered('data', /^(log|tree)/, () => undefined)], 1, /the log is missing/],
      [[withoutData], 1, /nothing to check/],
      [[withoutFolders], 1, /the log is missing/],
      [[EMPTY_FOLDER], 1, /is not a Kvorum data directory/],
      [[MISSING], 1, /is not a Kvorum data directory/],
    ],
  );
});

test('check-history fails when the history is forged, empty or missing', () => {
  const event = (type: string, f: string, value: number | null): string =>
    `${JSON.stringify({ process: 0, type, f, value })}\n`;
  const write = event('invoke', 'write', 1);
  const reading = (value: number): string =>
    write + event('ok', 'write', 1) + event('invoke', 'read', null) + event('ok', 'read', value);
  return expectAll(
    ['check-history', '--no-html'],
    [
      [[file('sound.jsonl', reading(1))], 0, /^linearizable/],
      [[file('forged.jsonl', reading(2))], 1, /not linearizable/i],
      [[file('empty.jsonl', '')], 2, /nothing to check/],
      [[file('failed.jsonl', write + event('fail', 'write', 1))], 2, /nothing to check/],
      [[MISSING], 2, /ENOENT/],
    ],
  );
});

test('config print warns of a misspelt variable', async () => {
  const { stderr } = await kvorum(['config', 'print', '--given'], { env: { KVORUM_NODE_LOGLEVEL: 'warn' } });
  assert.match(stderr, 'did you mean KVORUM_NODE_LOG_LEVEL?');
});

test('config check fails when the file is wrong or missing', () =>
  expectAll(
    ['config', 'check'],
    [
      [[file('sound.yaml', 'node:\n  logLevel: warn\n')], 0, /1 setting, valid/],
      [[file('wrong.yaml', 'node:\n  logLevl: warn\n')], 1, /line 2/],
      [[file('empty.yaml', '# defaults\n')], 0, /0 settings, valid/],
      [[file('empty.json', '')], 1, /line 1/],
      [[MISSING], 1, /can't be read/],
    ],
  ));

test('kvorum hash fails when a member differs or returns no hash, or no node responds', async () => {
  let differing: number[] = [];
  const forger: Middleware = {
    end: ({ operation }, _tookMs, _error, answer) => {
      if (operation === 'clusterHash') Object.assign(Object(answer), { differing });
    },
  };
  const options = { logger: silentLogger, config: { server: LISTEN }, middleware: [forger] };
  const server = await startServer({ path: temporaryDirectory(), ...options });
  const mute = createServer((socket) => socket.destroy());
  await new Promise<void>((resolve) => mute.listen(0, '127.0.0.1', resolve));
  const nobody = `127.0.0.1:${Object(mute.address()).port}`;
  const hash = ['hash', '--endpoints', server.clientAddress];
  try {
    await server.whenLed(10_000);
    await expectAll(hash, [[[], 0, /^1 +[0-9a-f]{16} +0$/m]]);
    differing = [1];
    await expectAll(hash, [[[], 1, /DIFFERS/]]);
    differing = [];
    await server.service.memberAdd({ peerAddress: nobody, clientAddress: nobody });
    await expectAll(hash, [[[], 2, /1 of 2 members returned no hash/]]);
    await expectAll(
      ['hash'],
      [
        [['--timeout', '300ms', '--endpoints', nobody], 1, /UNAVAILABLE|TIMEOUT/],
        [['--endpoints', ''], 1, /is not HOST:PORT/],
      ],
    );
  } finally {
    await server.stop();
    mute.close();
  }
});

test.run();
