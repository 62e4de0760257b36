/** Tests that packed JSON equals `JSON.stringify`, and that it is written only as the client reads. */
import * as assert from 'uvu/assert';
import { BodyWriter } from '../../../src/api/http/body_writer.ts';
import { PackedText } from '../../../src/api/http/packed_text.ts';
import { ResponseBudget } from '../../../src/api/response_budget.ts';
import { realPorts } from '../../../src/foundation/real_ports.ts';
import { seeded } from '../../support/seeded.ts';
import { test } from '../../support/suite.ts';

const MIB = 1024 * 1024;
const CHARACTERS = ['a', '"', '\\', '\n', '\0', '\x1f', '\x7f', 'ÿ', '\u2028', '😀'];

test('yields the text of JSON.stringify for random values', () => {
  const random = seeded(1);
  const pick = <T>(from: readonly T[]): T => from[Math.floor(random() * from.length)]!;
  const draw = (depth: number): unknown => {
    const items = (): unknown[] => Array.from({ length: pick([0, 1, 4]) }, () => draw(depth - 1));
    const text = (): string => (pick(CHARACTERS) + pick(CHARACTERS)).repeat(pick([0, 3, 3, 500, 40_000]));
    const scalar = (): unknown => pick([null, undefined, true, -1.5e300, '\ud800'.repeat(9)]);
    const object = (): unknown =>
      Object.fromEntries(items().map((item, at) => [pick(CHARACTERS) + at, item]));
    return pick(depth === 0 ? [text, text, scalar] : [items, object, text])();
  };
  for (let round = 0; round < 60; round++) {
    const value = [draw(3), Array.from({ length: pick([64, 200]) }, (_, at) => (at === 70 ? draw(0) : at))];
    const packed = new PackedText().literal('data: ').json(value).literal('\n');
    const wanted = Buffer.from(`data: ${JSON.stringify(value)}\n`);
    assert.ok(Buffer.concat([...packed.pieces()]).equals(wanted), `round ${round}`);
    assert.is(packed.byteLength, wanted.length);
  }
});

test('yields all text in one piece of its own length', () => {
  for (const value of [['\x01'.repeat(70_000), 'é"'], { a: 'plain'.repeat(20_000) }, ['\n'.repeat(70_001)]]) {
    const text = new PackedText().json(value);
    assert.equal([...text.pieces(text.byteLength)].map(String), [JSON.stringify(value)]);
  }
});

test('holds no escapes for many small strings of control bytes', () => {
  const packed = new PackedText().json(Array(1_000).fill({ value: '\0'.repeat(1_000) }));
  assert.ok(packed.byteLength > 6e6 && packed.heldBytes < 1.1e6);
});

test('writes a piece for each drain, and charges the text until it is sent or the client is gone', () => {
  for (const outcome of ['sent', 'aborted', 'closed before']) {
    const budget = new ResponseBudget({ limitBytes: 64 * MIB, ports: realPorts() });
    const sent: string[] = [];
    const stream = {
      hasSpace: false,
      isClosed: outcome === 'closed before',
      chunk: (part: string | Uint8Array) => void sent.push(typeof part === 'string' ? part : 'piece'),
      end: () => void sent.push('end'),
      abort: () => assert.unreachable(),
    };
    const writer = new BodyWriter(stream, budget.connect('127.0.0.1', assert.unreachable));
    writer.write(new PackedText().json('\0'.repeat(MIB)));
    if (!stream.isClosed) {
      writer.write('error');
      writer.end();
      assert.equal([sent, budget.heldBytes], [['piece'], MIB + 2]);
      if (outcome === 'aborted') writer.discard();
      while (!writer.isFlushed) writer.flush();
      assert.equal(sent, outcome === 'sent' ? [...Array(24).fill('piece'), 'error', 'end'] : ['piece']);
    }
    assert.is(budget.heldBytes, 0, outcome);
  }
});

test.run();
