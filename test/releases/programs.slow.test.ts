/**
 * Tests that programs, settings and commands written for earlier releases still work. Never edit these
 * fixtures to suit a later release.
 */
import { execFile } from 'node:child_process';
import { cpSync, mkdirSync, readdirSync, readFileSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import * as assert from 'uvu/assert';
import { freePorts } from '../support/free_ports.ts';
import {
  killAll,
  kvorum,
  reuseCommandProcess,
  type ServedNode,
  serve,
  temporaryDirectory,
} from '../support/processes.ts';
import { test } from '../support/suite.ts';
import { ROOT } from '../system/docs/blocks.ts';

const PROGRAMS = fileURLToPath(new URL('../../../test/releases/programs', import.meta.url));
const LIMIT_MS = 60_000;

/** Command lines by release, with their expected exit status and output. */
const COMMANDS: Readonly<
  Record<string, readonly (readonly [words: string, status: number, printed: RegExp])[]>
> = {
  '0.1.0': [
    ['put colour blue --timeout 5000', 0, /^OK revision \d+\n$/],
    ['put session/42 alice --ttl 30000', 0, /^OK revision \d+\n$/],
    // Unlike 0.1.0, `get` prints no trailing newline (see docs/operations/upgrading_older.md).
    ['get colour --level eventual', 0, /^blue$/],
    [
      'get colour --json',
      0,
      /^\{"key":"colour","value":"blue","createRevision":\d+,"modRevision":\d+,"version":1\}\n$/,
    ],
    ['get nothing', 2, /^$/],
    ['scan --start colour --end colours --limit 10 --reverse', 0, /^colour\tblue\n$/],
    ['scan session/ --sort-by mod-revision --keys-only', 0, /^session\/42\n$/],
    ['count session/', 0, /^1\n$/],
    ['lease grant 30000 --id 32695410dcc0ca06', 0, /^32695410dcc0ca06\n$/],
    ['put session/7 alice --lease 32695410dcc0ca06', 0, /^OK revision \d+\n$/],
    [
      'lease keep-alive 32695410dcc0ca06 --once',
      0,
      /^lease 32695410dcc0ca06 is kept alive, 30000 ms at a time\n$/,
    ],
    ['lease ttl 32695410dcc0ca06 --keys', 0, /^\d+ ms left of 30000 ms\nsession\/7\n$/],
    ['lease revoke 32695410dcc0ca06', 0, /^lease 32695410dcc0ca06 revoked\n$/],
    ['quota set teams/ --bytes 64M --keys 10000', 0, /^set\n$/],
    ['quota remove teams/', 0, /^removed\n$/],
    ['lock jobs/nightly --ttl 15000 --wait 5000 -- node --version', 0, /^v\d+\.\d+\.\d+\n$/],
    ['member list --json', 0, /^\{"clusterId":.*"role":"voter"/],
    ['status --json', 0, /^\{"nodes":\[\{"id":1,.*"role":"leader"/],
    ['hash', 0, /^node +hash +versions\n1 +[0-9a-f]{16} +\d+\n$/],
    ['alarm list', 0, /^$/],
    ['del colour', 0, /^deleted, revision \d+\n$/],
    ['del colour', 2, /^no such key\n$/],
  ],
  '0.2.0': [
    ['set app/colour blue --ttl 30s --timeout 5s', 0, /^OK revision \d+\n$/],
    ['get app/colour', 0, /^blue$/],
    ['get app/ --prefix', 0, /^app\/colour\tblue\n$/],
    ['ls app/', 0, /^app\/colour\n$/],
    ['role grant app --action members,backup', 0, /./],
    ['upgrade status --json', 0, /^\{"level":[1-9]/],
    ['top --once --json', 0, /"role":"leader"/],
    ['del app/ --prefix', 0, /revision \d+\n$/],
    ['rm app/colour', 2, /^no such key\n$/],
  ],
  '0.3.0': [
    ['incr stock/milk 10', 0, /^10\n$/],
    ['incr stock/milk -3 --ttl 1h --keep-ttl', 0, /^7\n$/],
    ['put --tuple ["people",42] Ada', 0, /^OK revision \d+\n$/],
    ['get --tuple ["people",42]', 0, /^Ada$/],
    ['ls --tuple ["people"]', 0, /^\["people", ?42\]\n$/],
    [
      'export --prefix stock/milk',
      0,
      /^\{"kvorum":"export","format":1,.*\n\{"key":"stock\/milk","value":"7"\}\n\{"kvorum":"end","records":1\}\n$/,
    ],
    [
      'export --prefix stock/milk --format csv',
      0,
      /^\ufeffkey,value,expiresAtMs\r\n"stock\/milk","'7",\r\n$/,
    ],
    ['role add copies', 0, /./],
    ['role grant copies --action replica', 0, /./],
    ['upgrade status --json', 0, /^\{"level":[2-9]/],
    ['del stock/ --prefix --yes', 0, /revision \d+\n$/],
  ],
  '0.4.0': [
    ['queue add tasks {"n":1} --id first --priority 5', 0, /^first\n$/],
    ['queue get tasks first', 0, /"state": ?"ready"/],
    ['queue jobs mails --state dead', 0, /plain.*no address/],
    ['queue schedules reports', 0, /yearly.*0 7 29 2 \*/],
    ['queue cancel tasks first', 0, /./],
    ['queue get tasks first', 2, /^$/],
    ['quota set tasks --queue --keys 100', 0, /^set\n$/],
    ['role add workers', 0, /./],
    ['role grant workers readwrite tasks --queue', 0, /./],
    ['collection indexes users', 0, /place.*ready/],
    ['collection check users', 0, /./],
    ['export --collection users', 0, /Oslo/],
    ['collection drop-index users place', 0, /./],
    ['upgrade status --json', 0, /^\{"level":[3-9]/],
  ],
  '0.5.0': [
    ['queue rules tasks --max-attempts 7 --concurrency 4 --json', 0, /"maxAttempts":7/],
    ['queue add tasks 1 --id first --run-at 2100-01-01T00:00Z', 0, /^first\n$/],
    ['queue add tasks 2 --id first --replace --delay 1h --max-attempts 2 --backoff 1s', 0, /^first\n$/],
    ['queue run tasks first', 0, /./],
    ['queue get tasks first --json', 0, /^(?=.*"state":"ready")(?=.*"payload":2)(?=.*"maxAttempts":2)/],
    ['queue schedules reports', 0, /sales.*dead/],
    ['get rich --plain', 0, /^\{\s*"at": ?"1970-01-01T00:00:00.005Z",\s*"n": ?2\s*\}/],
    ['put rich {"at":"2001-01-01"} --raw', 0, /^OK revision \d+\n$/],
    ['get rich', 0, /^\{"at":"2001-01-01"\}$/],
    ['put --no-tuple ["a"] text', 0, /^OK revision \d+\n$/],
    [
      'export --collection shelves --format csv --key-column shop --key-column n',
      0,
      /shop,n,item\r\n"?oslo"?,1,/,
    ],
    ['upgrade finish', 0, /active feature level: [4-9]/],
    ['upgrade status --json', 0, /^\{"level":[4-9]/],
  ],
  '0.6.0': [
    ['lock jobs/nightly --wait 0 --held-status 9 -- node --version', 0, /^v\d+\.\d+\.\d+\n$/],
    ['role add clerks', 0, /./],
    ['role grant clerks readwrite lines --collection', 0, /./],
    ['quota set lines --collection --keys 100', 0, /^set\n$/],
    ['quota remove lines --collection', 0, /^removed\n$/],
    ['reclaim --keep-history --json', 0, /"complete":true/],
    ['reclaim --yes --json', 0, /"complete":true/],
    ['upgrade finish', 0, /active feature level: [5-9]/],
  ],
  '0.7.0': [
    // The program has left this learner.
    ['member remove 2 --force', 0, /^id +role .*\n1 +leader .*\n$/],
  ],
};

reuseCommandProcess();

for (const release of readdirSync(PROGRAMS)) {
  const directory = temporaryDirectory();
  let node: ServedNode;

  test(`starts a node with a config file from release ${release}`, async () => {
    const [clientPort, peerPort] = (await freePorts(2)) as [number, number];
    const config = JSON.parse(readFileSync(join(PROGRAMS, release, 'config.json'), 'utf8'));
    node = await serve({ data: join(directory, 'node'), clientPort, peerPort, config });
  });

  test(`a program written for release ${release} behaves as before`, async () => {
    const project = join(directory, 'project');
    cpSync(join(PROGRAMS, release), project, { recursive: true });
    mkdirSync(join(project, 'node_modules'));
    symlinkSync(ROOT, join(project, 'node_modules', 'kvorum'));
    const args = ['program.mjs', node.endpoint, join(directory, 'store')];
    const { stdout, stderr } = await promisify(execFile)(process.execPath, args, {
      cwd: project,
      timeout: LIMIT_MS,
    });
    assert.equal([stdout, stderr], ['as it was\n', '']);
  });

  test(`CLI commands from release ${release} print the same output as before`, async () => {
    for (const [words, status, printed] of COMMANDS[release]!) {
      const [own, command] = words.split(' -- ') as [string, string | undefined];
      const behind = command === undefined ? [] : ['--', ...command.split(' ')];
      const ended = await kvorum([...own.split(' '), '--endpoints', node.endpoint, ...behind]);
      assert.is(ended.status, status, `kvorum ${words}: ${ended.stderr}`);
      assert.match(ended.stdout, printed, `kvorum ${words}`);
    }
  });
}

test.after(killAll);

test.run();
