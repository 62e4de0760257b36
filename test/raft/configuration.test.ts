/**
 * Tests Raft configurations: quorums, entry encoding, and rejection of malformed bytes from a disk or a peer.
 */
import * as fc from 'fast-check';
import * as assert from 'uvu/assert';
import { KvError } from '../../src/foundation/errors.ts';
import {
  decodeConfiguration,
  EMPTY_CONFIGURATION,
  electionResult,
  encodeConfiguration,
  isMember,
  isSoleVoter,
  isVoter,
  quorumValue,
} from '../../src/raft/configuration.ts';
import { ConfigurationHistory } from '../../src/raft/state/state.ts';
import type { Configuration } from '../../src/raft/types.ts';
import { codeOfSync } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';
import { configurationOf, memberOf } from './cluster.ts';

const ids = fc.uniqueArray(fc.integer({ min: 1, max: 1000 }), { minLength: 1, maxLength: 9 });
const ascending = (list: Iterable<number>): number[] => [...new Set(list)].sort((a, b) => a - b);

/** Generates arbitrary valid configurations. */
const configurations: fc.Arbitrary<Configuration> = fc
  .tuple(ids, fc.array(fc.integer({ min: 1, max: 1000 }), { maxLength: 7 }), ids, fc.nat(1000))
  .map(([voters, outgoing, others, more]) => {
    const learners = others.filter((id) => !voters.includes(id) && !outgoing.includes(id));
    const all = ascending([...voters, ...outgoing, ...learners]);
    return {
      voters: ascending(voters),
      votersOutgoing: ascending(outgoing),
      learners: ascending(learners),
      members: all.map((id) => memberOf(id)),
      lastId: all.at(-1)! + more,
    };
  });

test('round-trips a Raft membership configuration through its encoding', async () => {
  await fc.assert(
    fc.property(configurations, (configuration) => {
      assert.equal(decodeConfiguration(encodeConfiguration(configuration)), configuration);
    }),
  );
  assert.equal(decodeConfiguration(encodeConfiguration(EMPTY_CONFIGURATION)), { ...EMPTY_CONFIGURATION });
});

test('encodes a Raft membership configuration as canonical JSON', () => {
  assert.is(
    new TextDecoder().decode(encodeConfiguration(configurationOf([1], [2]))),
    '{"voters":[1],"votersOutgoing":[],"learners":[2],"members":[' +
      '{"id":1,"peerAddress":"peer1:1","clientAddress":"client1:1"},' +
      '{"id":2,"peerAddress":"peer2:1","clientAddress":"client2:1"}],"lastId":2}',
  );
});

test('computes the index reached by a majority, and by both majorities in joint consensus', async () => {
  const naive = (list: readonly number[], value: Map<number, number>): number => {
    let best = 0;
    for (const candidate of value.values()) {
      const reached = list.filter((id) => (value.get(id) ?? 0) >= candidate).length;
      if (reached * 2 > list.length) best = Math.max(best, candidate);
    }
    return best;
  };
  await fc.assert(
    fc.property(configurations, fc.iterator(fc.nat(20)), (configuration, values) => {
      const value = new Map(configuration.members.map(({ id }) => [id, values.next().value ?? 0]));
      const expected = [configuration.voters, configuration.votersOutgoing]
        .filter((list) => list.length > 0)
        .map((list) => naive(list, value));
      assert.is(
        quorumValue(configuration, (id) => value.get(id) ?? 0, []),
        Math.min(...expected),
      );
    }),
  );
});

test('wins an election with a majority of each voter set, and loses when one set cannot give it', () => {
  const joint = { ...configurationOf([1, 2, 3]), votersOutgoing: [3, 4, 5] };
  const result = (granted: number[], refused: number[], configuration: Configuration = joint): string =>
    electionResult(
      configuration,
      new Map([...granted.map((id) => [id, true] as const), ...refused.map((id) => [id, false] as const)]),
    );
  assert.is(result([1, 2], []), 'pending');
  assert.is(result([1, 3, 4], []), 'won');
  assert.is(result([1, 2, 3], [4, 5]), 'lost');
  assert.is(result([3, 4, 5], [1, 2]), 'lost');
  assert.is(result([3, 4], [1]), 'pending');
  assert.is(result([], [], EMPTY_CONFIGURATION), 'lost');
});

test('identifies voters, members and a sole voter in a Raft configuration', () => {
  const joint = { ...configurationOf([1], [3]), votersOutgoing: [2] };
  assert.equal(
    [1, 2, 3, 4].map((id) => [isVoter(joint, id), isMember(joint, id), isSoleVoter(joint, id)]),
    [
      [true, true, false],
      [true, true, false],
      [false, true, false],
      [false, false, false],
    ],
  );
  assert.ok(isSoleVoter(configurationOf([7], [8]), 7));
  assert.not(isSoleVoter(configurationOf([7, 8]), 7));
});

const good =
  '{"voters":[1],"votersOutgoing":[],"learners":[],"members":[{"id":1,"peerAddress":"a:1","clientAddress":""}],"lastId":1}';
for (const [what, text] of [
  ['no JSON', '{'],
  ['no object', '7'],
  ['null', 'null'],
  ['a list that is none', good.replace('"learners":[]', '"learners":{}')],
  ['members that are no list', good.replace(/"members":\[.*\]/, '"members":1')],
  ['a member that is no object', good.replace(/"members":\[.*\]/, '"members":[1]')],
  ['an id that is a text', good.replace('[1]', '["1"]')],
  ['an id of 0', good.replaceAll('1]', '0]').replace('"id":1', '"id":0')],
  ['an id that is no integer', good.replace('[1]', '[1.5]')],
  ['an id that is too large', good.replace('"lastId":1', '"lastId":9007199254740993')],
  ['ids out of order', good.replace('[1]', '[2,1]')],
  ['an id twice', good.replace('[1]', '[1,1]')],
  ['a voter that is a learner', good.replace('"learners":[]', '"learners":[1]')],
  ['a voter without a member', good.replace('[1]', '[1,2]')],
  [
    'a member without a role',
    good.replace('"voters":[1]', '"voters":[2]').replace('"lastId":1', '"lastId":2'),
  ],
  ['no voters', good.replace('"voters":[1]', '"voters":[]').replace('"learners":[]', '"learners":[1]')],
  ['an empty address', good.replace('a:1', '')],
  ['an endless address', good.replace('a:1', 'a'.repeat(513))],
  ['an address that is a number', good.replace('"a:1"', '1')],
  ['lastId below an id', good.replace('"lastId":1', '"lastId":0')],
  ['a field too many', good.replace('}]', ',"x":1}]')],
  ['a field twice', good.replace('"lastId":1', '"lastId":1,"lastId":1')],
  ['spaces', good.replace(',', ', ')],
  ['another order', good.replace('"voters":[1],"votersOutgoing":[]', '"votersOutgoing":[],"voters":[1]')],
  ['a byte order mark', `\ufeff${good}`],
  ['more after the end', `${good} `],
] as const) {
  test(`rejects an encoded Raft configuration as corrupt (${what})`, () => {
    assert.not(text === good, 'the case must differ from the good one');
    assert.is(
      codeOfSync(() => decodeConfiguration(new TextEncoder().encode(text))),
      'CORRUPT',
    );
  });
}

test('decodes a valid Raft configuration and rejects invalid UTF-8 or oversized input', () => {
  assert.equal(decodeConfiguration(new TextEncoder().encode(good)).voters, [1]);
  assert.is(
    codeOfSync(() => decodeConfiguration(new Uint8Array([0xff, 0xfe]))),
    'CORRUPT',
  );
  assert.is(
    codeOfSync(() => decodeConfiguration(new Uint8Array(2 * 1024 * 1024))),
    'CORRUPT',
  );
});

test('never silently decodes a randomly corrupted Raft configuration as a different one', async () => {
  const bytes = encodeConfiguration(configurationOf([1, 2, 3], [4]));
  await fc.assert(
    fc.property(fc.nat(bytes.length - 1), fc.integer({ min: 1, max: 255 }), (at, change) => {
      const damaged = bytes.slice();
      damaged[at] = damaged[at]! ^ change;
      let decoded: Configuration;
      try {
        decoded = decodeConfiguration(damaged);
      } catch (error) {
        assert.ok(error instanceof KvError && error.code === 'CORRUPT');
        return;
      }
      assert.equal(encodeConfiguration(decoded), damaged, 'what is accepted is exactly what stands there');
    }),
  );
});

test('refuses to encode an invalid Raft configuration, such as one with a duplicate address', () => {
  const twice = configurationOf([1, 2]);
  const members = [memberOf(1), { ...memberOf(1), id: 2 }];
  assert.is(
    codeOfSync(() => encodeConfiguration({ ...twice, members })),
    'INVALID_ARGUMENT',
  );
});

test('keeps only the past Raft configurations that a log truncation could still restore', () => {
  const [a, b, c] = [configurationOf([1]), configurationOf([1, 2]), configurationOf([1, 2, 3])];
  const history = new ConfigurationHistory(0, a);
  assert.is(history.previous(), undefined);
  history.push(5, b);
  history.push(8, c);
  assert.equal([history.current, history.previous()], [c, b]);
  assert.not(history.truncateAfter(8));
  assert.ok(history.truncateAfter(7));
  assert.equal([history.current, history.currentIndex], [b, 5]);
  history.commitTo(4);
  assert.is(history.previous(), a);
  history.commitTo(5);
  assert.is(history.previous(), undefined);
  history.reset(20, c);
  assert.equal([history.current, history.currentIndex], [c, 20]);
});

test.run();
