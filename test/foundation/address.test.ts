/** Tests address parsing, detection of addresses that other machines cannot use, and address equivalence. */
import * as assert from 'uvu/assert';
import {
  formatAddress,
  isLoopback,
  isPeerAddress,
  isSameAddress,
  isWildcard,
  parseAddress,
  parseEndpoints,
  resolveWildcard,
} from '../../src/foundation/streams/address.ts';
import { connect } from '../../src/index.ts';
import { codeOf, failureOf } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';

test('parses and formats host:port addresses, with IPv6 hosts in brackets', async () => {
  for (const address of ['a.b:1', '[::1]:7400', '10.0.0.1:65535']) {
    const { host, port } = parseAddress(address);
    assert.is(formatAddress(host, port), address);
  }
  for (const none of ['', 'a', ':1', '::1:7400', 'a:65536', 'http://a:1', 'a:1/'])
    assert.is(await codeOf(() => parseAddress(none)), 'INVALID_ARGUMENT', none);
});

test('recognizes every spelling of a wildcard address, and no other address', () => {
  const wildcards = ['0.0.0.0:1', '[::]:1', '[0:0::0]:1', '[::0]:1', '[::ffff:0.0.0.0]:1', '0:1'];
  for (const address of wildcards) assert.ok(isWildcard(address), address);
  for (const address of ['127.0.0.1:1', '[::1]:1', 'any:1', 'embedded:0', '', 'no address'])
    assert.not(isWildcard(address), address);
});

test('treats an address as loopback only when other machines cannot connect to it', () => {
  for (const address of ['127.0.0.1:1', '127.9.8.7:1', '[::1]:1', 'LocalHost.:1', '[::ffff:127.0.0.1]:1'])
    assert.ok(isLoopback(address), address);
  for (const address of ['10.0.0.1:1', '[fd00::1]:1', 'localhost.example:1', '0.0.0.0:1', ''])
    assert.not(isLoopback(address), address);
});

test('treats addresses as equal across spellings, and as different when the port differs', () => {
  const same = [
    ['Node-1.Example.:7400', 'node-1.example:7400'],
    ['localhost:1', '127.0.0.1:1'],
    ['[::1]:1', 'localhost:1'],
    ['[fd00:0:0::0001]:1', '[FD00::1]:1'],
    ['[::ffff:10.0.0.1]:1', '10.0.0.1:1'],
  ] as const;
  for (const [a, b] of same) assert.ok(isSameAddress(a, b) && isSameAddress(b, a), `${a} ${b}`);
  const others = [
    ['127.0.0.1:1', '127.0.0.1:2'],
    ['127.0.0.1:1', '[::1]:1'],
    ['127.0.0.1:1', '127.0.0.2:1'],
    ['a:1', 'b:1'],
    ['a:1', ''],
  ] as const;
  for (const [a, b] of others) assert.not(isSameAddress(a, b), `${a} ${b}`);
});

test('replaces a wildcard host with the host that the client dialed, and keeps other hosts', () => {
  assert.is(resolveWildcard('0.0.0.0:7400', '10.0.0.7'), '10.0.0.7:7400');
  assert.is(resolveWildcard('[::]:7400', '::ffff:10.0.0.7'), '10.0.0.7:7400');
  assert.is(resolveWildcard('[::]:7400', 'fd00::7'), '[fd00::7]:7400');
  assert.is(resolveWildcard('node-1:7400', '10.0.0.7'), 'node-1:7400');
  // A link-local address is not valid on another machine.
  assert.is(resolveWildcard('[::]:7400', 'fe80::7%eth0'), '[::]:7400');
  assert.is(resolveWildcard('0.0.0.0:7400', undefined), '0.0.0.0:7400');
});

test('parses a list of endpoints, and shows the expected format when it is invalid', async () => {
  assert.equal(parseEndpoints(['a:1', '[::1]:7400']), {
    addresses: ['a:1', '[::1]:7400'],
    secure: undefined,
  });
  assert.equal(parseEndpoints(['https://a:1/', 'b:2']), { addresses: ['a:1', 'b:2'], secure: true });
  assert.equal(parseEndpoints(['http://a:1']), { addresses: ['a:1'], secure: false });
  const wrong: [unknown, RegExp][] = [
    [undefined, /endpoints is missing, allowed: an array/],
    ['127.0.0.1:7400', /endpoints is "127\.0\.0\.1:7400", allowed: an array/],
    [[], /endpoints is \[\], allowed: an array/],
    [['http://a:1/path'], /the endpoint "http:\/\/a:1\/path" is not HOST:PORT, .*without a path/],
    [['http://a:1', 'https://b:1'], /cannot mix/],
    [['::1:7400'], /"\[::1\]:7400"/],
    [['a:0'], /"a:0" is not/],
    [['a:65536'], /"a:65536" is not/],
    [[7400], /the endpoint 7400 is not/],
  ];
  for (const [given, message] of wrong) {
    // The cast mimics an untyped JavaScript caller.
    const refused = await failureOf(connect({ endpoints: given as string[] }));
    assert.is(refused.code, 'INVALID_ARGUMENT');
    assert.match(refused.message, message);
  }
});

test('tells two addresses without a host apart', () => {
  assert.not(isSameAddress('nats://a', 'nats://b'));
  assert.not(isSameAddress('ws://a:1', 'ws://b:1'));
  assert.ok(isSameAddress('nats://a', 'nats://a'));
});

test('takes a custom scheme as a peer address, but no reserved one', () => {
  for (const address of ['ws://a:1/raft', 'unix:///run/a,a:1', 'x+y://a'])
    assert.ok(isPeerAddress(address), address);
  for (const address of [
    'http://a:1',
    'plain://a:1',
    'nats://a.b',
    'tcp://a',
    'WS://a',
    'ws://',
    'ws://a\nb',
  ])
    assert.not(isPeerAddress(address), address);
});

test.run();
