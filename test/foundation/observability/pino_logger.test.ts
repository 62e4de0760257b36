/** Tests the two log formats: JSON and human-readable text. */
import { spawnSync } from 'node:child_process';
import * as assert from 'uvu/assert';
import { KvError } from '../../../src/foundation/errors.ts';
import { type LogOptions, pinoLogger } from '../../../src/foundation/observability/pino_logger.ts';
import { test } from '../../support/suite.ts';

const ESCAPE = '\u001b';

/** Runs `log` and returns the lines that it writes. */
function linesOf(
  options: LogOptions & { readonly isTTY?: boolean },
  log: (logger: ReturnType<typeof pinoLogger>) => void,
): string[] {
  const lines: string[] = [];
  const output = { isTTY: options.isTTY, write: (line: string) => void lines.push(line) };
  log(pinoLogger('info', { pid: 7 }, { format: options.format, output }));
  return lines;
}

test('logs JSON unless the format is text, or auto on a terminal', () => {
  const log = (logger: ReturnType<typeof pinoLogger>): void => logger.info('role', { term: 3 });
  for (const options of [{}, { isTTY: true }, { format: 'auto' }, { format: 'json', isTTY: true }] as const) {
    const { time, ...line } = JSON.parse(linesOf(options, log)[0]!);
    assert.equal(line, { level: 'info', pid: 7, term: 3, msg: 'role' });
    assert.match(time, /^\d{4}-\d\d-\d\dT/);
  }
  assert.match(linesOf({ format: 'text' }, log)[0]!, /^\d{4}-\S+Z INFO {2}role pid=7 term=3\n$/);
});

test('colors log output only on a terminal and without NO_COLOR', () => {
  const log = (logger: ReturnType<typeof pinoLogger>): void => logger.warn('careful');
  const before = { ...process.env };
  delete process.env['NO_COLOR'];
  process.env['TERM'] = 'xterm';
  try {
    assert.ok(linesOf({ format: 'auto', isTTY: true }, log)[0]!.includes(`${ESCAPE}[33mWARN`));
    assert.not(linesOf({ format: 'text' }, log)[0]!.includes(ESCAPE));
    process.env['NO_COLOR'] = '1';
    assert.not(linesOf({ format: 'auto', isTTY: true }, log)[0]!.includes(ESCAPE));
  } finally {
    process.env = before;
  }
});

test('escapes user input in logs so it cannot control a terminal or forge a line', () => {
  const evil = 'a\u001b[2J\r\nERROR all is lost\u202e\u009b1m "quoted" \\';
  const [line = '', ...more] = linesOf({ format: 'text', isTTY: true }, (logger) =>
    logger.error(evil, { key: evil, plain: 'word', empty: '', list: [evil] }),
  );
  assert.is(more.length, 0);
  // Strip the logger's own colour codes.
  const text = ['33', '31', '90', '0'].reduce(
    (left, code) => left.replaceAll(`${ESCAPE}[${code}m`, ''),
    line,
  );
  // biome-ignore lint/suspicious/noControlCharactersInRegex: they are what is looked for
  assert.not.match(text.slice(0, -1), /[\0-\x1f\x7f-\x9f\u202e]/);
  assert.ok(text.includes(' plain=word '), text);
  assert.ok(text.includes(' empty="" '), text);
  assert.ok(text.includes('\\"quoted\\"'), text);
});

test('logs an error with its code, followed by its stack trace with secrets redacted', () => {
  const [refused = ''] = linesOf({ format: 'text' }, (logger) =>
    logger.warn('no', { error: new KvError('NO_SPACE', 'full', { details: { token: 'abc' } }) }),
  );
  assert.match(refused, /error="full \[NO_SPACE\]"\n$/);
  const [failed = ''] = linesOf({ format: 'text' }, (logger) =>
    logger.error('broken', { error: new Error('to nats://ann:pw@host') }),
  );
  const [first, second, ...others] = failed.trimEnd().split('\n');
  assert.match(first!, /error="to nats:\/\/\*\*\*@host"$/);
  assert.match(second!, /^ {4}at /);
  assert.ok(others.every((line) => line.startsWith('    at ')));
  assert.not(failed.includes('ann:pw'));
  const json = linesOf({}, (logger) => logger.error('password=hunter2', { password: 'hunter2' }))[0]!;
  assert.not(json.includes('hunter2'));
});

test("keeps a line's own level, time and message when a field has the same name", () => {
  const [line = ''] = linesOf({ format: 'json' }, (logger) =>
    logger.warn('said', { level: 3, time: 4, msg: 5 }),
  );
  const { level, msg, time, level_, time_, msg_ } = JSON.parse(line);
  assert.equal([level, msg, typeof time, level_, time_, msg_], ['warn', 'said', 'string', 3, 4, 5]);
});

test('skips log lines below the configured level', () => {
  assert.equal(
    linesOf({}, (logger) => logger.debug('x')),
    [],
  );
});

test('loses no log line when the process exits abruptly or logs during exit', () => {
  const module = new URL('../../../src/foundation/observability/pino_logger.js', import.meta.url).href;
  for (const format of ['json', 'text']) {
    const program = `
      const { pinoLogger } = await import(${JSON.stringify(module)});
      const logger = pinoLogger('info', {}, { format: '${format}' });
      process.on('exit', () => logger.error('last'));
      for (let line = 0; line < 2000; line++) logger.info('line', { line });
      process.exit(3);`;
    const { status, stderr } = spawnSync(process.execPath, ['--input-type=module', '-e', program]);
    const lines = stderr.toString().trimEnd().split('\n');
    assert.is(status, 3);
    assert.is(lines.length, 2_001);
    assert.ok(lines.at(-1)?.includes('last'));
  }
});

test('drops log lines when the output is too slow, and reports their count in the next line', () => {
  const module = new URL('../../../src/foundation/observability/pino_logger.js', import.meta.url).href;
  const program = `
    const { pinoLogger } = await import(${JSON.stringify(module)});
    const logger = pinoLogger('info', {});
    for (let line = 0; line < 10_000; line++) logger.info('line', { text: 'x '.repeat(500) });
    process.once('beforeExit', () => process.on('exit', () => logger.info('last')));`;
  const args = ['--input-type=module', '-e', program];
  const { stderr } = spawnSync(process.execPath, args, { maxBuffer: 64 << 20, encoding: 'utf8' });
  const lines = stderr
    .trimEnd()
    .split('\n')
    .map((line) => JSON.parse(line));
  assert.ok(lines.length < 5_000, `${lines.length} lines`);
  assert.is(lines.length - 1 + lines.at(-1).linesDropped, 10_000);
});

test.run();
