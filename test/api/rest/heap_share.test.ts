/** Tests how requests share the heap, and how JSON is measured without parsing it. */

import * as assert from 'uvu/assert';
import { withHeapShare } from '../../../src/api/rest/routing/heap_share.ts';
import { tryParseJson } from '../../../src/foundation/encoding/stored_json.ts';
import { realPorts } from '../../../src/foundation/real_ports.ts';
import { memoryLimit } from '../../../src/storage/memory_limit.ts';
import { countJsonParts, isJsonByTokens } from '../../../src/wire/bytes/json_outline.ts';
import { spanOfField } from '../../../src/wire/bytes/json_scanner.ts';
import { test } from '../../support/suite.ts';

const USER_BYTES = Math.floor(memoryLimit().heapBytes / 4);
const api = { ports: realPorts() };
const callOf = (user: string) => ({ api, options: { identity: { user, generation: 1, expiresAtMs: 0 } } });
const outcomeOf = (user: string, bytes: number): Promise<string> =>
  withHeapShare(callOf(user), '', async (hold) => hold('value', bytes)).then(
    () => 'held',
    ({ code }) => code,
  );
const holding = <T>(user: string, bytes: number, work: () => Promise<T>): Promise<T> =>
  withHeapShare(callOf(user), '', (hold) => {
    for (const _ of [1, 2]) hold('value', bytes);
    return work();
  });

test("refuses a large request only while its user's others hold the heap", async () => {
  await holding('ann', USER_BYTES, async () => {
    assert.equal(
      [await outcomeOf('ann', 1_000_000), await outcomeOf('ann', 1_000)],
      ['RATE_LIMITED', 'held'],
    );
    assert.is(await outcomeOf('bob', USER_BYTES / 2), 'held');
  });
  assert.is(await outcomeOf('ann', USER_BYTES + 1), 'REQUEST_TOO_LARGE');
  await holding('ann', 0, async () => {
    for (const _ of [1, 2]) assert.is(await outcomeOf('ann', USER_BYTES), 'held');
  });
});

test("refuses only a third user's large requests when two hold the heap", () =>
  holding('ann', USER_BYTES, () =>
    holding('bob', USER_BYTES / 2, async () =>
      assert.equal(
        [await outcomeOf('cem', 1_000_000), await outcomeOf('cem', 1_000)],
        ['RATE_LIMITED', 'held'],
      ),
    ),
  ));

test('bounds the small requests of one user, and leaves room for large ones of another', async () => {
  let resolve = (): void => undefined;
  const promise = new Promise<void>((done) => {
    resolve = done;
  });
  const count = Math.ceil(USER_BYTES / 50_000);
  const all = Promise.allSettled(Array.from({ length: count }, () => holding('ann', 100_000, () => promise)));
  const outcomes = [await outcomeOf('ann', 100_000), await outcomeOf('bob', USER_BYTES / 4)];
  resolve();
  await all;
  assert.equal(outcomes, ['RATE_LIMITED', 'held']);
});

test('charges nothing for a read that ends after its request', async () => {
  (await withHeapShare(callOf('ann'), '', async (hold) => hold))('late', USER_BYTES);
  assert.is(await outcomeOf('bob', USER_BYTES), 'held');
});

test('gives the requests of a user one share of the event loop', async () => {
  const turnsOf = (user: string) => withHeapShare(callOf(user), '', async (_, turns) => turns);
  const [first, second, other] = await Promise.all(['ann', 'ann', 'bob'].map(turnsOf));
  assert.ok(first === second && first !== other);
});

test("pauses a user's work after a long piece, and not after a short one", async () => {
  let nowMs = 0;
  const waits: string[] = [];
  const timers = { afterIo: () => waits.push('turn'), after: (ms: number) => waits.push(`${ms} ms`) };
  for (const pieceMs of [15, 25]) {
    const ports = { clock: { monotonicMs: () => nowMs }, timers } as never;
    await withHeapShare({ api: { ports }, options: {} }, '', async (_, turns) =>
      turns.run(() => (nowMs += pieceMs)),
    );
  }
  assert.equal(waits, ['turn', '5 ms']);
});

test('accepts by tokens exactly what JSON.parse accepts', () => {
  const tokens = [...'[]{},:" 0-\\\n', '"a"', '"é":', '1.5e3', 'null', '"\\u12"'];
  const visit = (text: string, left: number): void => {
    const bytes = Buffer.from(text);
    if (isJsonByTokens(bytes) !== (tryParseJson(bytes) !== undefined)) assert.unreachable(text);
    if (left > 0) for (const token of tokens) visit(text + token, left - 1);
  };
  visit('', 3);
  for (const start of ['[', '{"a":', '[{"a":[],', '{"a":[{}']) visit(start, 3);
});

test('finds a field of the outermost object when strings and inner objects look like it', () => {
  const found = (text: string): string | undefined => {
    const span = spanOfField(Buffer.from(text), 'p');
    return span && Buffer.from(text).toString('utf8', ...span);
  };
  for (const p of [1, 'p', '",}\\', { p: [1, { q: '}' }], r: 2 }, []])
    for (const object of [{ p }, { a: { p: 0 }, b: 'p', é: '€', c: '"p":', p, d: 1 }])
      assert.is(found(JSON.stringify(object)), JSON.stringify(p));
  for (const text of ['', '["p",1]', '[{"p":1}]', '{"a":{"p":1}}', '{"p":[1', '{"p":"'])
    assert.is(found(text), undefined);
  assert.is(countJsonParts(Buffer.from('{"a":[1,"{,\\":"]}')), 4);
});

test.run();
