/**
 * Tests commands with broken settings and snapshot files. Each file is rejected with an error code and a line
 * number. No message reveals a secret, and no partial file is used.
 */

import { existsSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { readConfigFile } from '../../../../src/cli/config/config_file.ts';
import { effectiveSettings, environmentSettings } from '../../../../src/cli/config/effective_settings.ts';
import { KvError } from '../../../../src/foundation/errors.ts';
import { realPorts } from '../../../../src/foundation/real_ports.ts';
import { parseConfig } from '../../../../src/foundation/settings/config.ts';
import { restoreDirectory } from '../../../../src/node/offline/restore.ts';
import { NodeDisk } from '../../../../src/storage/disk/node_disk.ts';
import { temporaryDirectory } from '../../../support/processes.ts';
import { test } from '../../../support/suite.ts';
import { checkRows, type Row } from '../rows.ts';
import { SECRET } from '../target.ts';

/** The digits of the secret. Unquoted, they parse as a number. */
const SECRET_DIGITS = SECRET.replace(/\D/g, '');

const folder = temporaryDirectory();

let files = 0;
function writeTempFile(content: string | Uint8Array, ending: string): string {
  const path = join(folder, `file-${files++}${ending}`);
  writeFileSync(path, content);
  return path;
}

/** Returns the code of the error that `run` throws, with the line number if there is one. */
async function describeRejection(run: () => unknown): Promise<string> {
  try {
    await run();
    return 'taken';
  } catch (error) {
    if (!(error instanceof KvError)) return `thrown: ${error}`;
    const { code, message, details } = error;
    const shown = `${message} ${JSON.stringify(details)}`;
    if (shown.includes(SECRET_DIGITS)) return `a secret is shown: ${shown}`;
    if (message.length > 2_000) return `a message of ${message.length} letters`;
    const line = /line \d+/.exec(message)?.[0];
    return line === undefined ? code : `${code}, ${line}`;
  }
}

const INVALID = 'CONFIG_INVALID';
const INVALID_AT_LINE_1 = 'CONFIG_INVALID, line 1';
const INVALID_AT_LINE_3 = 'CONFIG_INVALID, line 3';
const nestedArrays = (levels: number): string => '['.repeat(levels) + ']'.repeat(levels);
/** The "billion laughs" document: nested YAML aliases, nine per level, that expand exponentially. */
const BILLION_LAUGHS = Array.from(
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
  ['an empty file', '', INVALID_AT_LINE_1],
  ['a text that is no JSON', 'listen here', INVALID_AT_LINE_1],
  ['JSON that is cut off', '{\n  "server": {\n    "clientListen": ', INVALID_AT_LINE_3],
  ['a list', '[]', INVALID],
  ['a number', '7', INVALID],
  ['zeros', new Uint8Array(1_000), INVALID_AT_LINE_1],
  ['a program', Uint8Array.of(0x7f, 0x45, 0x4c, 0x46, 2, 1, 1, 0), INVALID_AT_LINE_1],
  ['100,000 lists within each other', `{"server": ${nestedArrays(100_000)}}`, INVALID],
  ['a section that does not exist', '{\n\n  "dor": {}}', INVALID_AT_LINE_3],
  ['a setting that does not exist', '{"server": {\n\n  "clientListn": "a:1"}}', INVALID_AT_LINE_3],
  [
    'a setting that stands there twice',
    '{"server": {"maxConnections": 1,\n\n "maxConnections": 2}}',
    INVALID_AT_LINE_3,
  ],
  ['the property of all objects', '{"__proto__": {"server": {}}}', INVALID_AT_LINE_1],
  ['a port above 65535', '{"server": {"clientListen": "0.0.0.0:99999"}}', INVALID_AT_LINE_1],
  ['an address with a line end', '{"server": {"clientListen": "a\\nb:1"}}', INVALID_AT_LINE_1],
  ['a number that is a word', '{"server": {"maxConnections": "many"}}', INVALID_AT_LINE_1],
  ['a number below 0', '{"server": {"maxConnections": -1}}', INVALID_AT_LINE_1],
  ['a number of 400 digits', `{"server": {"maxConnections": ${'9'.repeat(400)}}}`, INVALID_AT_LINE_1],
  [
    'a password that is a number',
    `{"nats": {"password": ${SECRET_DIGITS}, "token": ["${SECRET}"]}}`,
    INVALID_AT_LINE_1,
  ],
  ['a password that is a list', `{"nats": {"password": ["${SECRET}"]}}`, INVALID_AT_LINE_1],
  [
    'a text of a megabyte for a number',
    `{"server": {"maxConnections": "${'x'.repeat(1 << 20)}"}}`,
    INVALID_AT_LINE_1,
  ],
];

const YAML_SETTINGS: readonly Row<string>[] = [
  ['a tab before a setting', 'server:\n\n\tclientListen: a:1', INVALID_AT_LINE_3],
  ['a text that never ends', 'server: "a', INVALID_AT_LINE_1],
  ['a list', '- server', INVALID],
  ['a section that stands there twice', 'server: {}\n\nserver: {}', INVALID_AT_LINE_3],
  ['a billion words in ten lines', BILLION_LAUGHS, INVALID],
  ['a reference to nothing', 'server: *server', INVALID],
  ['a password without quotation marks', `nats:\n  user: a\n  password: ${SECRET_DIGITS}`, INVALID_AT_LINE_3],
  [
    'a tag that makes a function elsewhere',
    'server: !!js/function "function () { return 1 }"',
    INVALID_AT_LINE_1,
  ],
];

const VARIABLES: readonly Row<Readonly<Record<string, string>>>[] = [
  ['a port above 65535', { KVORUM_SERVER_CLIENT_LISTEN: 'a:99999' }, INVALID],
  ['a number that is a word', { KVORUM_SERVER_MAX_CONNECTIONS: 'many' }, INVALID],
  ['a mode that does not exist', { KVORUM_STORAGE_DURABILITY: 'never' }, INVALID],
];

const SNAPSHOTS: readonly Row<Uint8Array | undefined>[] = [
  ['no file', undefined, 'NOT_FOUND'],
  ['an empty file', new Uint8Array(0), 'CORRUPT'],
  ['zeros', new Uint8Array(100_000), 'CORRUPT'],
  ['ones', new Uint8Array(100_000).fill(0xff), 'CORRUPT'],
  ['a text', Buffer.from('this is no snapshot'.repeat(100)), 'CORRUPT'],
];

const loadSettings = (path: string): unknown => effectiveSettings([readConfigFile(path)]);

test('rejects malformed JSON config files', () =>
  checkRows(JSON_SETTINGS, (content) =>
    describeRejection(() => loadSettings(writeTempFile(content, '.json'))),
  ));
test('rejects malformed YAML config files', () =>
  checkRows(YAML_SETTINGS, (content) =>
    describeRejection(() => loadSettings(writeTempFile(content, '.yaml'))),
  ));
test('rejects malformed settings in environment variables', () =>
  checkRows(VARIABLES, (given) => describeRejection(() => effectiveSettings([environmentSettings(given)]))));

test('refuses to restore from a missing or malformed snapshot file', () =>
  checkRows(SNAPSHOTS, async (content) => {
    const file = content === undefined ? join(folder, 'nothing') : writeTempFile(content, '.db');
    const path = `${file}.restored`;
    const options = { disk: new NodeDisk(), ports: realPorts(), config: parseConfig({}), bumpRevision: 1 };
    const members = [{ id: 1, peerAddress: 'a:1', clientAddress: 'a:2' }];
    const refusal = await describeRejection(() =>
      restoreDirectory({ ...options, file, path, nodeId: 1, members }),
    );
    return existsSync(path) || existsSync(`${path}.restoring`)
      ? `${refusal}, and something is left`
      : refusal;
  }));

test.run();
