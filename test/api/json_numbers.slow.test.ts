/** Tests that a JSON number in a request keeps its digits or is refused, on every API. */
// needs: nats-server
import { writeFileSync } from 'node:fs';
import * as assert from 'uvu/assert';
import { edited } from '../../src/client/plain_view.ts';
import { parseTuple } from '../../src/client/requests/tuple_syntax.ts';
import { decodeTuple } from '../../src/client/requests/tuples.ts';
import { richCodec } from '../../src/client/rich_codec.ts';
import { parseKey, showKey } from '../../src/console/bytes.ts';
import { queue } from '../../src/layers/queue.ts';
import type { FileOptions } from '../../src/transfer/files/file_source.ts';
import { requireBinaries } from '../support/binaries.ts';
import { drawNumbers, isSameNumber, survivesDouble } from '../support/json_numbers.ts';
import { killAll, kvorum, reuseCommandProcess, temporaryDirectory } from '../support/processes.ts';
import { SeededRandom } from '../support/random.ts';
import { test } from '../support/suite.ts';
import { groupsOf, sourceOf } from '../transfer/file_records.ts';
import { NatsLab } from './nats/nats_lab.ts';

reuseCommandProcess();

const binaries = requireBinaries(['nats-server']);
const NUMBERS = drawNumbers(new SeededRandom(Number(process.env['KVORUM_SEED'] ?? 1)), 100);
const FEW_NUMBERS = NUMBERS.slice(0, 24);

const isSafe = (text: string): boolean => survivesDouble(text) && Math.abs(Number(text)) < 2 ** 53;
const isSafeInteger = (text: string): boolean => isSafe(text) && Number.isInteger(Number(text));

/**
 * @param read Returns the number that the API took, or undefined if it refused.
 * @param isAccepted The numbers that it must not refuse.
 */
async function check(
  read: (number: string) => Promise<string | undefined> | string | undefined,
  isAccepted: (number: string) => boolean,
  { numbers = NUMBERS, isSame = isSameNumber } = {},
): Promise<void> {
  const wrong: string[] = [];
  for (const number of numbers) {
    const taken = await read(number);
    const isRight = taken === undefined ? !isAccepted(number) : /\d/.test(taken) && isSame(number, taken);
    if (!isRight) wrong.push(`${number} became ${taken}`);
  }
  assert.is(wrong.length, 0, wrong.slice(0, 4).join(', '));
}

const AS_TEXT = { isSame: (a: string, b: string): boolean => a === b };

/** Where a double is stored, a fraction may be that double as C prints it. */
const AS_DOUBLE = {
  isSame: (given: string, taken: string): boolean =>
    isSameNumber(given, taken) ||
    (!Number.isInteger(Number(taken)) && isSameNumber(given, Number(taken).toPrecision(17))),
};
/** A whole number stands for its shortest spelling, and any other for its text. */
const AS_FIELD = {
  isSame: (given: string, taken: string): boolean => taken === fieldTextOf(given),
};
const fieldTextOf = (number: string): string => (isSafeInteger(number) ? String(Number(number)) : number);

async function unlessRefused(read: () => unknown): Promise<string | undefined> {
  try {
    return String(await read());
  } catch (error) {
    assert.match(String(error), /rounded|below 2\^53/);
    return undefined;
  }
}

test('keeps or refuses a number in a typed tuple', async () => {
  // An integer from 10^21 on is written with an exponent.
  const isAccepted = (number: string): boolean => survivesDouble(number) && !/^-?\d{22,}$/.test(number);
  await check((number) => unlessRefused(() => parseTuple(`["a", ${number}]`)[1]), isAccepted, AS_DOUBLE);
  await check(
    (number) => unlessRefused(() => showKey(parseKey(`[${number}]`)).slice(1, -1)),
    isAccepted,
    AS_DOUBLE,
  );
});

test('keeps or refuses a number in an edit of a rich value', () => {
  const stored = Buffer.from(richCodec().encode({ at: new Date(0), n: 1 }));
  const edit = (number: string): unknown => {
    const { bytes } = edited(stored, Buffer.from(`{"at":"1970-01-01T00:00:00.000Z","n":${number}}`));
    return JSON.stringify(richCodec<{ n: unknown }>().decode(bytes).n);
  };
  return check((number) => unlessRefused(() => edit(number)), survivesDouble, AS_DOUBLE);
});

test('keeps or refuses a number in an imported key or value', async () => {
  const recordOf = async (file: string, options: FileOptions) => {
    for await (const [record] of groupsOf(sourceOf(file, options))) if (record) return record;
    throw new Error(`no record in ${file}`);
  };
  const json = { format: 'jsonl' } as const;
  const csv = { format: 'csv', jsonColumns: ['b'] } as const;
  const tuples: [(number: string) => string, FileOptions][] = [
    [(number) => `{"key":["a",${number}],"value":1e400}`, json],
    [(number) => `{"a":"a","b":${number},"c":1e400}`, { ...json, keyColumn: ['a', 'b'] }],
    [(number) => `a,b\na,${number}\n`, { ...csv, keyColumn: ['a', 'b'] }],
    [(number) => `a,b\nx,"[1,${number}]"\n`, { ...csv, keyColumn: 'b' }],
  ];
  for (const [fileOf, options] of tuples) {
    const partOf = async (number: string) =>
      decodeTuple(Buffer.from((await recordOf(fileOf(number), options)).key))![1];
    await check((number) => unlessRefused(() => partOf(number)), isSafe, AS_DOUBLE);
  }
  for (const field of ['key', 'value'] as const)
    await check(
      async (number) => String((await recordOf(`{"key":${number},"value":${number}}`, json))[field]),
      () => true,
      AS_TEXT,
    );
});

if (binaries !== undefined) {
  let lab: NatsLab;
  test.before(async () => {
    lab = await NatsLab.start(binaries['nats-server']);
  });
  test.after(() => lab?.stop());

  type Answer = Readonly<Record<string, unknown>>;
  const nats = async (call: string, body: string): Promise<Answer> =>
    JSON.parse(Buffer.from((await lab.message(call, body)).data).toString());
  const post = async (path: string, body: string): Promise<string | undefined> => {
    const response = await fetch(`http://${lab.testServer.tcp}${path}`, { method: 'POST', body });
    const text = await response.text();
    assert.ok(response.ok || response.status === 400, text);
    return response.ok ? text : undefined;
  };
  const command = (...words: string[]) => kvorum(['--endpoints', lab.testServer.tcp, ...words]);
  const claim = async (queue: string): Promise<string | undefined> =>
    /"n":([^}]*)/.exec((await post(`/v1/queues/${queue}/claims`, ''))!)?.[1];

  test('keeps the digits of a key, bound, value or name over NATS', async () => {
    const { lease } = await nats('lease-grant', '{"ttl":"10m"}');
    const store = lab.testServer.embedded().withTextKeys();
    const reads: ((number: string) => Promise<unknown>)[] = [
      // It comes first, because a key cannot name an election.
      async (number) => {
        await nats('campaign', `{"name":${number},"lease":"${lease}","value":${number}}`);
        return (await nats('leader', `{"name":"${fieldTextOf(number)}"}`))['value'];
      },
      async (number) => {
        await nats('put', `{"key":"n","value":${number}}`);
        return (await nats('get', '{"key":"n"}'))['value'];
      },
      async (number) => {
        await nats('put', `{"value":"\\"key\\":1,", "k\\u0065y" : ${number} }`);
        return (await store.get(fieldTextOf(number))) && fieldTextOf(number);
      },
      async (number) => (await nats('get', `{"key":${number}}`))['key'],
      ...['prefix', 'start'].map((bound) => async (number: string) => {
        const { entries } = await nats('scan', `{"${bound}":${number},"limit":1.0}`);
        return (entries as Answer[] | undefined)?.[0]?.['key'];
      }),
    ];
    for (const read of reads)
      await check(
        async (number) => (await read(number)) as string | undefined,
        () => true,
        AS_FIELD,
      );
  });

  test('reads a count or duration over NATS in any spelling, and a lease with every digit', async () => {
    for (const ttl of ['6e5', '600000.0', '600000.000000000001'])
      assert.type((await nats('put', `{"key":"t","value":1,"ttlMs":${ttl}}`))['revision'], 'number', ttl);
    await post('/v3/lease/grant', `{"TTL":600,"ID":${0x1007199254740993n}}`);
    await post('/v3/lease/grant', `{"TTL":600,"ID":${BigInt.asIntN(64, 0x9007199254740993n)}}`);
    for (const lease of ['1007199254740993', '9007199254740993'])
      assert.is((await nats('lease-time-to-live', `{"lease":${lease}}`))['lease'], lease);
  });

  test('adds exactly the amount or refuses it, over REST and NATS', async () => {
    let keys = 0;
    const sumIn = (text: string | undefined) => /"value":([^,}]*)/.exec(text ?? '')?.[1];
    const fields = (number: string): string => `"key":"sum/${keys++}","by":${number}`;
    for (const send of [
      (number: string) => post('/v1/increment', `{${fields(number)}}`),
      (number: string) => post('/v1/txn', `{"then":[{"type":"increment",${fields(number)}}]}`),
      async (number: string) => JSON.stringify(await nats('increment', `{${fields(number)}}`)),
    ])
      await check(async (number) => sumIn(await send(number)), isSafeInteger);
  });

  test('refuses a number as the key or value of a transaction, or in an unknown field', async () => {
    for (const number of FEW_NUMBERS) {
      for (const [path, body] of [
        ['/v1/batch', `{"operations":[{"type":"put","key":${number}}]}`],
        ['/v1/txn', `{"then":[{"type":"put","key":"k","value":${number}}]}`],
        ['/v1/txn', `{"compare":[{"key":"k","value":${number}}],"then":[]}`],
        ['/v1/txn', `{"then":[],"traceId":${number}}`],
      ] as const)
        assert.is(await post(path, body), undefined, body);
    }
  });

  test("grants exactly the lease or refuses it, over etcd's gateway", () =>
    check(
      async (number) => {
        const id = /"ID":"([^"]*)"/.exec(
          (await post('/v3/lease/grant', `{"TTL":60,"ID":${number}}`)) ?? '',
        )?.[1];
        if (id !== undefined) await post('/v3/lease/revoke', `{"ID":"${id}"}`);
        return id;
      },
      (number) => /^\d{1,18}$/.test(number) || (isSafeInteger(number) && Number(number) > 0),
      // With the id 0, the node chooses one.
      { numbers: NUMBERS.filter((number) => !isSameNumber(number, '0') && number !== '9007199254740993') },
    ));

  test('keeps a number in the payload of a job, from REST and from the command', async () => {
    await check(
      (number) => post('/v1/queues/a/jobs', `{"n":${number}}`).then(() => claim('a')),
      () => true,
      AS_TEXT,
    );
    await check(
      (number) => command('queue', 'add', 'b', `{"n":${number}}`).then(() => claim('b')),
      () => true,
      { numbers: FEW_NUMBERS },
    );
    const rich = Buffer.from(richCodec().encode({ at: new Date(0), n: 77 })).toString();
    await command('queue', 'add', 'b', rich.replace('77', '9007199254740993'));
    assert.match(
      JSON.stringify((await queue(lab.testServer.embedded(), 'b').claim())?.payload),
      '"n":9007199254740993',
    );
  });

  test('keeps or refuses a number as the id of an imported record', async () => {
    const [file, store] = [`${temporaryDirectory()}/a.jsonl`, lab.testServer.embedded()];
    let imports = 0;
    await check(
      async (number) => {
        const name = `c${imports++}`;
        writeFileSync(file, `{"id":${number}}`);
        await command('import', file, '--collection', name, '--key-column', 'id');
        const [entry] = (await store.range(['collection', name, 'record'])).entries;
        return entry && String(decodeTuple(entry.key)![3]);
      },
      (number) => isSafe(number) && !Object.is(Number(number), -0),
      { numbers: FEW_NUMBERS },
    );
  });
}

test.after(killAll);

test.run();
