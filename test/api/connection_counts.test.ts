/** Tests per-address connection counts: release on close, and which addresses share a count. */
import { EventEmitter } from 'node:events';
import * as assert from 'uvu/assert';
import { ConnectionCounts } from '../../src/api/connection_limits.ts';
import { addressLimitKey } from '../../src/foundation/address.ts';
import type { ByteStream } from '../../src/foundation/streams/byte_stream.ts';
import { test } from '../support/suite.ts';

function stream(remoteAddress: string | undefined): ByteStream & EventEmitter {
  return Object.assign(new EventEmitter(), { remoteAddress }) as unknown as ByteStream & EventEmitter;
}

test('counts a connection against its IP address until it is closed or released, only once', () => {
  const counts = new ConnectionCounts(2);
  const first = stream('10.0.0.1');
  assert.ok(counts.tryAcquire(first));
  const second = counts.tryAcquire(stream('::ffff:10.0.0.1'));
  assert.ok(second);
  assert.is(counts.tryAcquire(stream('10.0.0.1')), undefined);
  assert.ok(counts.tryAcquire(stream('10.0.0.2')), 'another address');
  second!.release();
  second!.release();
  assert.ok(counts.tryAcquire(stream('10.0.0.1')));
  assert.is(counts.tryAcquire(stream('10.0.0.1')), undefined, 'given back once');
  first.emit('close');
  assert.ok(counts.tryAcquire(stream('10.0.0.1')));
  for (let i = 0; i < 5; i++) assert.ok(counts.tryAcquire(stream(undefined)), 'no address, no count');
});

test('counts IPv6 connections per network prefix, however the address is spelled', () => {
  const same = ['2001:db8:0:1::1', '2001:DB8:0:1:2:3:4:5', '2001:db8:0:1::', '2001:db8::1:0:0:0:9'];
  assert.equal([...new Set(same.map(addressLimitKey))], ['2001:db8:0:1']);
  assert.is(addressLimitKey('fe80::1%eth0'), 'fe80:0:0:0');
  assert.is(addressLimitKey('::1'), '0:0:0:0');
  assert.is(addressLimitKey('::ffff:192.168.1.2'), '192.168.1.2');
  assert.is(addressLimitKey('192.168.1.2'), '192.168.1.2');
});

test.run();
