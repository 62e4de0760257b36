/**
 * Tests commands with broken settings and snapshot files. Each file is rejected with an error code and a line
 * number. No message reveals a secret, and no partial file is used.
 */
import { existsSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { readConfigFile } from '../../src/cli/config/config_file.ts';
import { effectiveSettings } from '../../src/cli/config/effective_settings.ts';
import { environmentSettings } from '../../src/cli/config/environment.ts';
import { parseConfig } from '../../src/config.ts';
import { KvError } from '../../src/errors.ts';
import { restoreDirectory } from '../../src/node/offline/restore.ts';
import { realPorts } from '../../src/real_ports.ts';
import { NodeDisk } from '../../src/storage/disk/node_disk.ts';
import { test } from '../suite.ts';
import { checkRows, type Row } from './rows.ts';
import { SECRET } from './target.ts';

/** The digits of the secret. Unquoted, they parse as a number. */
const DIGITS = SECRET.replace(/\D/g, '');

const folder = mkdtempSync(join(tmpdir(), 'kvorum-hostile-'));
test.after(() => rmSync(folder, { recursive: true, force: true }));

let files = 0;
function fileWith(content: string | Uint8Array, ending: string): string {
  const path = join(folder, `file-${files++}${ending}`);
  writeFileSync(path, content);
  return path;
}

/** Returns the code of the error that `run` throws, with the line number if there is one. */
async function refusalOf(run: () => unknown): Promise<string> {
  try {
    await run();
    return 'taken';
  } catch (error) {
    if (!(error instanceof KvError)) return `thrown: ${error}`;
    const { code, message, details } = error;
    const shown = `${message} ${JSON.stringify(details)}`;
    if (shown.includes(DIGITS)) return `a secret is shown: ${shown}`;
    if (message.length > 2_000) return `a message of ${message.length} letters`;
    const line = /line \d+/.exec(message)?.[0];
    return line === undefined ? code : `${code}, ${line}`;
  }
}

const WRONG = 'CONFIG_INVALID';
const FIRST = 'CONFIG_INVALID, line 1';
const THIRD = 'CONFIG_INVALID, line 3';
const deep = (levels: number): string => '['.repeat(levels) + ']'.repeat(levels);
/** The "billion laughs" document: nested YAML aliases, nine per level, that expand exponentially. */
const LAUGHS = Array.from(
  { length: 10 },
  (_, i) =>
    `l${i}: &l${i} [${
      i === 0
        ? '"lol"'
        : Array(9)
            .fill(`*l${i - 1}`)
            .join()
    }]`,
).join('\n');

const JSON_SETTINGS: readonly Row<string | Uint8Array>[] = [
  ['an empty file', '', FIRST],
  ['a text that is no JSON', 'listen here', FIRST],
  ['JSON that is cut off', '{\n  "door": {\n    "clientListen": ', THIRD],
  ['a list', '[]', WRONG],
  ['a number', '7', WRONG],
  ['zeros', new Uint8Array(1_000), FIRST],
  ['a program', Uint8Array.of(0x7f, 0x45, 0x4c, 0x46, 2, 1, 1, 0), FIRST],
  ['100,000 lists within each other', `{"door": ${deep(100_000)}}`, WRONG],
  ['a section that does not exist', '{\n\n  "dor": {}}', THIRD],
  ['a setting that does not exist', '{"door": {\n\n  "clientListn": "a:1"}}', THIRD],
  ['a setting that stands there twice', '{"door": {"maxConnections": 1,\n\n "maxConnections": 2}}', THIRD],
  ['the property of all objects', '{"__proto__": {"door": {}}}', FIRST],
  ['a port above 65535', '{"door": {"clientListen": "0.0.0.0:99999"}}', FIRST],
  ['an address with a line end', '{"door": {"clientListen": "a\\nb:1"}}', FIRST],
  ['a number that is a word', '{"door": {"maxConnections": "many"}}', FIRST],
  ['a number below 0', '{"door": {"maxConnections": -1}}', FIRST],
  ['a number of 400 digits', `{"door": {"maxConnections": ${'9'.repeat(400)}}}`, FIRST],
  ['a password that is a number', `{"nats": {"password": ${DIGITS}, "token": ["${SECRET}"]}}`, FIRST],
  ['a password that is a list', `{"nats": {"password": ["${SECRET}"]}}`, FIRST],
  ['a text of a megabyte for a number', `{"door": {"maxConnections": "${'x'.repeat(1 << 20)}"}}`, FIRST],
];

const YAML_SETTINGS: readonly Row<string>[] = [
  ['a tab before a setting', 'door:\n\n\tclientListen: a:1', THIRD],
  ['a text that never ends', 'door: "a', FIRST],
  ['a list', '- door', WRONG],
  ['a section that stands there twice', 'door: {}\n\ndoor: {}', THIRD],
  ['a billion words in ten lines', LAUGHS, WRONG],
  ['a reference to nothing', 'door: *door', WRONG],
  ['a password without quotation marks', `nats:\n  user: a\n  password: ${DIGITS}`, THIRD],
  ['a tag that makes a function elsewhere', 'door: !!js/function "function () { return 1 }"', FIRST],
];

const VARIABLES: readonly Row<Readonly<Record<string, string>>>[] = [
  ['a port above 65535', { KVORUM_DOOR_CLIENT_LISTEN: 'a:99999' }, WRONG],
  ['a number that is a word', { KVORUM_DOOR_MAX_CONNECTIONS: 'many' }, WRONG],
  ['a mode that does not exist', { KVORUM_STORAGE_DURABILITY: 'never' }, WRONG],
];

const SNAPSHOTS: readonly Row<Uint8Array | undefined>[] = [
  ['no file', undefined, 'NOT_FOUND'],
  ['an empty file', new Uint8Array(0), 'CORRUPT'],
  ['zeros', new Uint8Array(100_000), 'CORRUPT'],
  ['ones', new Uint8Array(100_000).fill(0xff), 'CORRUPT'],
  ['a text', Buffer.from('this is no snapshot'.repeat(100)), 'CORRUPT'],
];

const settingsIn = (path: string): unknown => effectiveSettings([readConfigFile(path)]);

test('settings in JSON', () =>
  checkRows(JSON_SETTINGS, (content) => refusalOf(() => settingsIn(fileWith(content, '.json')))));
test('settings in YAML', () =>
  checkRows(YAML_SETTINGS, (content) => refusalOf(() => settingsIn(fileWith(content, '.yaml')))));
test('settings in variables', () =>
  checkRows(VARIABLES, (given) => refusalOf(() => effectiveSettings([environmentSettings(given)]))));

test('snapshots to restore from', () =>
  checkRows(SNAPSHOTS, async (content) => {
    const file = content === undefined ? join(folder, 'nothing') : fileWith(content, '.db');
    const path = `${file}.restored`;
    const options = { disk: new NodeDisk(), ports: realPorts(), config: parseConfig({}), bumpRevision: 1 };
    const members = [{ id: 1, peerAddress: 'a:1', clientAddress: 'a:2' }];
    const refusal = await refusalOf(() => restoreDirectory({ ...options, file, path, nodeId: 1, members }));
    return existsSync(path) || existsSync(`${path}.restoring`)
      ? `${refusal}, and something is left`
      : refusal;
  }));

test.run();
