/** The rows that time whole processes: commands, short programs, and the tools for files. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import {
  appendFileSync,
  closeSync,
  createReadStream,
  openSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { lineEndsIn } from '../../../src/transfer/files/text_input.ts';
import { findBinary } from '../../../test/support/binaries.ts';
import { residentMb, track } from '../../harness/processes.ts';
import { PAGE } from './key_rows.ts';
import { storeOf } from './library_clients.ts';
import {
  bundleUrl,
  HOST,
  must,
  type Place,
  type Rows,
  randomText,
  scaled,
  times,
  type Work,
} from './side.ts';

/** The highest memory that was sampled in any program since this was last reset. */
export const programs: { peakMb: number | undefined } = { peakMb: undefined };
const SAMPLE_MS = 5;

type Run = (...args: string[]) => Promise<string>;

/** Returns a function that runs the program, and resolves to its output. */
function runner(program: string, first: readonly string[], inputFile?: string, home?: string): Run {
  const path = program === 'node' ? process.execPath : findBinary(program)!;
  return async (...args) => {
    const input = inputFile === undefined ? 'ignore' : openSync(inputFile, 'r');
    // NODE_OPTIONS or NODE_EXTRA_CA_CERTS would add their own start-up time. A home holds the compile cache.
    const env = { HOME: home };
    const child = track(spawn(path, [...first, ...args], { env, stdio: [input, 'pipe', 'pipe'] }));
    if (input !== 'ignore') closeSync(input);
    programs.peakMb ??= 0;
    const sampling = setInterval(() => {
      programs.peakMb = Math.max(programs.peakMb!, residentMb([child.pid]) ?? 0);
    }, SAMPLE_MS);
    const ended = once(child, 'close').finally(() => clearInterval(sampling));
    const [output, errors, [code]] = await Promise.all([text(child.stdout!), text(child.stderr!), ended]);
    if (code !== 0) throw new Error(`${program} ${args.join(' ')}: ${errors}`);
    return output;
  };
}

const script = runner('node', ['--input-type=module', '--eval']);
const endpointOf = ({ ports }: Place): string => `${HOST}:${ports[0]}`;
const kvorumOf = (place: Place, ...first: string[]): Run =>
  runner('node', [join(place.bundles, 'cli', 'main.js'), ...first], undefined, place.directory);
const redisCliOf = ({ ports }: Place, inputFile?: string): Run =>
  runner('redis-cli', ['-h', HOST, '-p', `${ports[0]}`], inputFile);
const printing = (expected: string, run: () => Promise<string>): Work => ({
  call: async () => must((await run()).includes(expected)),
});

/** `kvorum` and `etcdctl` have nearly the same commands. */
export function commandRows(
  place: Place,
  tool: 'kvorum' | 'etcdctl',
  fill: (keys: string[]) => Promise<unknown>,
): Rows {
  const at = ['--endpoints', endpointOf(place)];
  const run = tool === 'kvorum' ? kvorumOf(place, ...at) : runner(tool, at);
  const keys = times(scaled(place, 5_000, 10_000), (n) => `list/${1e7 + n}`);
  const put = () => run('put', 'colour', 'blue');
  const get = printing('blue', () => run('get', 'colour'));
  return {
    get: () => put().then(() => get),
    put: () => ({ call: put, check: () => get.call(0, 0) }),
    del: () => ({ prepare: put, call: () => run('del', 'colour') }),
    lock: () => printing('held', () => run('lock', 'door', '--', '/bin/echo', 'held')),
    [`scan of ${keys.length}`]: () =>
      fill(keys).then(() =>
        printing(keys.at(-1)!, () => run(...(tool === 'kvorum' ? ['scan'] : ['get', '--prefix']), 'list/')),
      ),
  };
}

const OPEN = 'open, put, close';
const CONNECT = 'connect, put, close';
const printsDone = (code: string) => () => printing('done', () => script(`${code}; console.log('done')`));
const opening = (url: string, { directory }: Place) =>
  printsDone(`import { open } from '${url}'; const store = await open(${JSON.stringify({ path: directory })});
    await store.put('a', 'b'); await store.close()`);

export const PROGRAM_ROWS = {
  kvorum: (place) => ({
    import: printsDone(`import '${bundleUrl(place, 'index')}'`),
    [OPEN]: opening(bundleUrl(place, 'index'), place),
    [CONNECT]: printsDone(`import { connect } from '${bundleUrl(place, 'client')}';
      const store = await connect({ endpoints: ['${endpointOf(place)}'] }); await store.put('a', 'b'); await store.close()`),
  }),
  lmdb: (place) => ({
    import: printsDone(`import '${import.meta.resolve('lmdb')}'`),
    [OPEN]: opening(import.meta.resolve('lmdb'), place),
  }),
  ioredis: ({ ports }) => ({
    [CONNECT]: printsDone(`import Redis from '${import.meta.resolve('ioredis')}';
      const store = new Redis(${ports[0]}, '${HOST}'); await store.set('a', 'b'); store.disconnect()`),
  }),
  floor: () => ({ import: printsDone(''), get: printsDone('') }),
} satisfies Record<string, (place: Place) => Rows>;

/** The small size takes little more than Node's start, so no peer gets it, and it has no ratio. */
const sizesOf = (place: Place, isPeer: boolean): number[] =>
  (isPeer ? [500_000] : [5_000, 500_000]).map((count) => scaled(place, count));
/** The lines of one write, because a large file exceeds the longest string. */
const WRITTEN_LINES = 100_000;
const TEXT = randomText(1 << 20);
/** The ids are distinct, and in no order. */
const recordOf = (n: number) => ({
  key: `${Math.imul(n, 2_654_435_761) >>> 0}`,
  value: TEXT.slice((n * 140) % 1e6).slice(0, 140),
});

function writeRecords({ directory }: Place, count: number, format: 'csv' | 'jsonl' | 'redis'): string {
  const bulk = (word: string): string => `$${word.length}\r\n${word}\r\n`;
  const lineOf = (n: number): string => {
    const { key, value } = recordOf(n);
    if (format === 'redis') return `*3\r\n${['SET', key, value].map(bulk).join('')}`;
    return format === 'csv'
      ? `${key},${value.slice(0, 40)},${value.slice(40)}\n`
      : `${JSON.stringify({ key, value })}\n`;
  };
  const file = join(directory, `${count}.${format}`);
  writeFileSync(file, format === 'csv' ? 'id,name,note\n' : '');
  for (let from = 0; from < count; from += WRITTEN_LINES)
    appendFileSync(file, times(Math.min(WRITTEN_LINES, count - from), (n) => lineOf(from + n)).join(''));
  return file;
}

async function linesIn(file: string): Promise<number> {
  let lines = 0;
  for await (const piece of createReadStream(file, 'latin1')) lines += lineEndsIn(piece);
  return lines;
}

/** Each tool reads a file or a store, and creates another. */
type Tools = Record<
  'import' | 'export' | 'snapshot' | 'restore' | 'backup' | 'restore of a backup',
  (from: string, to: string) => Promise<unknown>
> & {
  count(store: string): Promise<string>;
};

function toolRows(place: Place, isPeer: boolean, tools: Tools): Rows {
  type Step = Exclude<keyof Tools, 'count'>;
  /** Each step reads the output of the one in `after`. */
  const steps: Record<Step, { after?: Step; isCopy?: true }> = {
    import: {},
    export: { after: 'import' },
    snapshot: { after: 'import', isCopy: true },
    restore: { after: 'snapshot' },
    backup: { after: 'import', isCopy: true },
    'restore of a backup': { after: 'backup' },
  };
  const rows: Rows = {};
  for (const count of sizesOf(place, isPeer)) {
    const outputOf = (step: Step): string => join(place.directory, `${step.replaceAll(' ', '-')}-${count}`);
    const inputOf = async (step: Step): Promise<string> => {
      const { after } = steps[step];
      if (after === undefined) return writeRecords(place, count, 'csv');
      if (!statSync(outputOf(after), { throwIfNoEntry: false }))
        await tools[after](await inputOf(after), outputOf(after));
      return outputOf(after);
    };
    for (const step of Object.keys(steps) as Step[])
      rows[`${step} of ${count} rows`] = async () => {
        const [from, to] = [await inputOf(step), outputOf(step)];
        const check = async (): Promise<void> => {
          if (step === 'export') must((await linesIn(to)) >= count);
          // The row of the restore verifies a copy's content.
          else must(steps[step].isCopy ? statSync(to).size > 0 : Number(await tools.count(to)) === count);
        };
        return {
          prepare: () => rmSync(to, { recursive: true, force: true }),
          call: () => tools[step](from, to),
          check,
        };
      };
  }
  return rows;
}

export function kvorumToolRows(place: Place): Rows {
  const run = kvorumOf(place);
  return toolRows(place, false, {
    import: (from, to) => run('import', from, '--key-column', 'id', '--data', to),
    export: (from, to) => run('export', to, '--data', from),
    snapshot: (from, to) => run('snapshot', 'save', to, '--data', from),
    restore: (from, to) => run('restore', from, '--data', to),
    // Closing waits for the first snapshot.
    backup: (path, to) =>
      script(
        `import { open } from '${bundleUrl(place, 'index')}'; await (await open(${JSON.stringify({ path, backup: { to } })})).close()`,
      ),
    'restore of a backup': (from, to) => run('restore', '--from', from, '--data', to),
    count: (store) => run('count', '--data', store),
  });
}

export function sqliteToolRows(place: Place): Rows {
  const run = runner('sqlite3', ['-bail']);
  const restore = (from: string, to: string) => run(to, `.restore '${from}'`);
  return toolRows(place, true, {
    import: (from, to) =>
      run(
        to,
        'create table r (id text primary key, name text, note text) without rowid',
        `.import --csv --skip 1 '${from}' r`,
      ),
    export: (from, to) => run(from, '.mode json', `.output '${to}'`, 'select * from r'),
    snapshot: (from, to) => run(from, `vacuum into '${to}'`),
    restore,
    backup: (from, to) => run(from, `.backup '${to}'`),
    'restore of a backup': restore,
    count: (store) => run(store, 'select count(*) from r'),
  });
}

/** Imports into a running server. The quarter shows whether the command's memory grows with the file. */
export function loadRows(place: Place, by: 'command' | 'redis-cli' | 'batch'): Rows {
  const [small = 0, large = 0] = sizesOf(place, false);
  const rows: Rows = {};
  for (const [count, format] of [
    [small, 'jsonl'],
    [Math.ceil(large / 4), 'jsonl'],
    [large, 'jsonl'],
    [large, 'csv'],
  ] as const) {
    if (by === 'batch' && (count !== large || format !== 'jsonl')) continue;
    if (by === 'redis-cli' && count === small) continue;
    rows[`import of ${count} rows of ${format} into a server`] = async () => {
      if (by === 'redis-cli') {
        const pipe = redisCliOf(place, writeRecords(place, count, 'redis'));
        return {
          ...printing(`errors: 0, replies: ${count}`, () => pipe('--pipe')),
          prepare: () => redisCliOf(place)('flushall'),
        };
      }
      const [store, file] = [await storeOf(place), writeRecords(place, count, format)];
      const prefixOf = (n: number): string => `${by}${count}${format}${n}/`;
      const command = kvorumOf(
        place,
        '--endpoints',
        endpointOf(place),
        'import',
        file,
        ...(format === 'csv' ? ['--key-column', 'id'] : []),
      );
      const batches = async (prefix: string): Promise<void> => {
        for (let from = 0; from < count; from += PAGE) {
          const records = times(Math.min(PAGE, count - from), (n) => recordOf(from + n));
          await store.batch(records.map(({ key, value }) => ({ type: 'put', key: prefix + key, value })));
        }
      };
      return {
        call: (n) => (by === 'batch' ? batches(prefixOf(n)) : command('--prefix', prefixOf(n))),
        check: async () => must((await store.count({ prefix: prefixOf(0) })) === count),
      };
    };
  }
  return rows;
}
