/**
 * Tests the middleware pipeline. Middleware sees each call once and may reject it. An empty pipeline adds no
 * overhead.
 */

import * as assert from 'uvu/assert';
import { KvError } from '../../src/foundation/errors.ts';
import { type Middleware, type ServiceCall, withMiddleware } from '../../src/service/pipeline.ts';
import { encodeCommand } from '../../src/wire/commands/command_codec.ts';
import { NO_WRITE_ID } from '../../src/wire/commands/operation_codec.ts';
import { key, put } from '../kv/commands.ts';
import { codeOf } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';
import { FakeService } from './fake_service.ts';

const READ = { level: 'linearizable', minRevision: 0, revision: 0 } as const;
const ANN = { user: 'ann', generation: 1, expiresAtMs: 0 };
const PUT = encodeCommand({ type: 'write', id: NO_WRITE_ID, operation: put('a', '1') });

class Clock {
  nowMs = 0;
  wallMs(): number {
    return 0;
  }
  monotonicMs(): number {
    return this.nowMs++;
  }
}

class Recorder implements Middleware {
  readonly events: string[] = [];
  readonly #name: string;
  refuse: (call: ServiceCall) => boolean = () => false;

  constructor(name: string) {
    this.#name = name;
  }
  begin(call: ServiceCall): void {
    this.events.push(`${this.#name} ${call.operation} ${call.identity?.user ?? '-'}`);
    if (this.refuse(call)) throw new KvError('OVERLOADED', 'too much');
  }
  end(call: ServiceCall, tookMs: number, error: unknown): void {
    assert.ok(tookMs >= 1);
    this.events.push(
      `${this.#name} ended ${call.operation} ${error instanceof KvError ? error.code : 'fine'}`,
    );
  }
}

test('returns the service unwrapped when there is no middleware', () => {
  const service = new FakeService();
  assert.is(withMiddleware(service, new Clock(), []), service);
});

test('calls middleware hooks with the caller before and after sync, async and failed calls', async () => {
  const recorder = new Recorder('x');
  const fake = new FakeService();
  const service = withMiddleware(fake, new Clock(), [recorder]);
  await service.write(PUT, { identity: ANN });
  const got = service.get({ ...READ, key: key('a') });
  assert.not.instance(got, Promise);
  assert.is(service.status().id, 1);
  await service.auth.change({ type: 'enable' }, { identity: ANN });
  assert.ok(fake.auth.enabled);
  assert.is(await codeOf(() => service.auth.authenticate('ann', 'pa')), 'AUTH_FAILED');
  assert.is(await codeOf(() => service.get({ ...READ, key: key('a') })), 'USER_EMPTY');
  assert.equal(recorder.events, [
    'x write ann',
    'x ended write fine',
    'x get -',
    'x ended get fine',
    'x status -',
    'x ended status fine',
    'x auth.change ann',
    'x ended auth.change fine',
    'x auth.authenticate -',
    'x ended auth.authenticate AUTH_FAILED',
    'x get -',
    'x ended get USER_EMPTY',
  ]);
});

test('skips later middleware and notifies earlier middleware when one rejects a call', async () => {
  const [outer, limit, inner] = [new Recorder('outer'), new Recorder('limit'), new Recorder('inner')];
  limit.refuse = ({ operation }) => operation === 'write';
  const fake = new FakeService();
  const service = withMiddleware(fake, new Clock(), [outer, limit, inner, {}]);
  assert.is(await codeOf(() => service.write(PUT)), 'OVERLOADED');
  assert.equal(fake.calls, []);
  assert.equal(outer.events, ['outer write -', 'outer ended write OVERLOADED']);
  assert.equal(limit.events, ['limit write -']);
  assert.equal(inner.events, []);
  await service.members();
  assert.equal(inner.events, ['inner members -', 'inner ended members fine']);
  assert.is(service.auth, service.auth, 'made once');
  assert.is(service.members, service.members);
});

test('runs the other hooks and keeps the result when a middleware hook throws after a call', async () => {
  const outer = new Recorder('outer');
  const thrown: unknown[] = [];
  const broken = {
    end: () => {
      throw new TypeError('broken');
    },
  };
  const onError = (error: unknown) => void thrown.push(String(error));
  const service = withMiddleware(new FakeService(), new Clock(), [outer, broken], { onError });
  assert.is((await service.write(PUT)).type, 'put');
  assert.equal(outer.events, ['outer write -', 'outer ended write fine']);
  assert.equal(thrown, ['TypeError: broken']);
});

test.run();
