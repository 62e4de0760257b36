/**
 * Tests, in virtual time, that calls are retried while there is no leader. Calls that may have taken effect
 * or that fail with another error are not retried.
 */
import * as assert from 'uvu/assert';
import { toGrpcError } from '../../../src/api/etcd/etcd_errors.ts';
import { PutRequest, PutResponse, RangeRequest, RangeResponse } from '../../../src/api/etcd/messages/kv.ts';
import { type CallContext, type Method, unary } from '../../../src/api/etcd/method.ts';
import { retryingService } from '../../../src/api/etcd/services/retry_without_leader.ts';
import { LazySignal } from '../../../src/api/lazy_signal.ts';
import { KvError } from '../../../src/foundation/errors.ts';
import type { Ports } from '../../../src/foundation/ports.ts';
import { realPorts } from '../../../src/foundation/real_ports.ts';
import { test } from '../../support/suite.ts';

class Context extends LazySignal implements CallContext {
  readonly timeoutMs: number | undefined;
  constructor(timeoutMs?: number) {
    super();
    this.timeoutMs = timeoutMs;
  }
  metadata(): undefined {
    return undefined;
  }
}

/** A virtual clock that advances only when a timer fires. */
class VirtualClock {
  nowMs = 0;
  count = 0;
  onWait: () => void = () => undefined;

  ports(): Ports {
    const real = realPorts();
    const after = (delayMs: number, run: () => void) => {
      this.count++;
      return real.timers.after(0, () => {
        this.nowMs += delayMs;
        this.onWait();
        run();
      });
    };
    return {
      ...real,
      clock: { wallMs: () => 0, monotonicMs: () => this.nowMs },
      timers: { ...real.timers, after },
    };
  }
}

interface Outcome {
  readonly tries: number;
  readonly error: unknown;
}

/** Runs a put or range whose attempts fail with `errors` in order. The last element repeats forever. */
async function callWithErrors(
  errors: readonly (Error | undefined)[],
  waits = new VirtualClock(),
  context = new Context(),
  name: 'Put' | 'Range' = 'Put',
): Promise<Outcome> {
  let tries = 0;
  const attempt = async <T>(answer: T): Promise<T> => {
    const error = errors[Math.min(tries++, errors.length - 1)];
    if (error !== undefined) throw error;
    return answer;
  };
  const methods: Record<string, Method> = {
    Put: unary('Put', PutRequest, PutResponse, () => attempt(PutResponse.create({}))),
    Range: unary('Range', RangeRequest, RangeResponse, () => attempt(RangeResponse.create({}))),
  };
  const table = retryingService({ name: 'KV', methods: [methods[name]!] }, waits.ports());
  const [method] = table.methods;
  if (method?.kind !== 'unary') throw new TypeError('the method is gone');
  const request = { ...method.request.defaults };
  const error = await Promise.resolve(method.handle(request, context)).then(
    () => undefined,
    (cause: unknown) => cause,
  );
  return { tries, error };
}

const UNREACHABLE_ERROR = new KvError('UNAVAILABLE', "node 3 can't be reached from here");

test('retries a gRPC request that could not reach a leader until it succeeds', async () => {
  const errors = [
    UNREACHABLE_ERROR,
    new KvError('NO_LEADER', 'none'),
    new KvError('NOT_LEADER', 'not me'),
    undefined,
  ];
  const waits = new VirtualClock();
  assert.equal(await callWithErrors(errors, waits), { tries: 4, error: undefined });
  assert.is(waits.count, 3);
});

test('retries a gRPC request only while the error is an unreachable leader', async () => {
  const denied = new KvError('PERMISSION_DENIED', 'no');
  assert.equal(await callWithErrors([UNREACHABLE_ERROR, denied]), { tries: 2, error: denied });
  for (const code of ['TIMEOUT', 'OVERLOADED', 'COMPACTED', 'CLOSED'] as const) {
    const error = new KvError(code, 'no');
    assert.equal(await callWithErrors([error]), { tries: 1, error });
  }
});

test("does not retry a request that may have been applied, and returns etcd's error for it", async () => {
  const lost = new KvError('UNAVAILABLE', 'the connection to node 3 was lost', { maybeApplied: true });
  const { tries, error } = await callWithErrors([lost]);
  assert.is(tries, 1);
  assert.is(
    toGrpcError(error).message,
    'etcdserver: request timed out, possibly due to previous leader failure',
  );
});

test('does not retry a Range request when the leader is unreachable', async () => {
  assert.is((await callWithErrors([UNREACHABLE_ERROR], new VirtualClock(), new Context(), 'Range')).tries, 1);
});

test("stops retrying without a leader at the client's deadline or after etcd's 7 s timeout", async () => {
  for (const [timeoutMs, boundMs] of [
    [undefined, 7_000],
    [1_000, 1_000],
    [60_000, 7_000],
  ] as const) {
    const waits = new VirtualClock();
    const { tries, error } = await callWithErrors([UNREACHABLE_ERROR], waits, new Context(timeoutMs));
    assert.is(error, UNREACHABLE_ERROR);
    assert.ok(tries > 2);
    // The retries overshoot the limit by at most one backoff.
    assert.ok(waits.nowMs >= boundMs && waits.nowMs <= boundMs + 500, `${waits.nowMs} ms of ${boundMs}`);
  }
});

test('stops retrying without a leader when the client disconnects or the listener closes', async () => {
  for (const end of ['clientGone', 'closing'] as const) {
    const waits = new VirtualClock();
    const context = new Context();
    waits.onWait = () => context[end]();
    assert.equal(await callWithErrors([UNREACHABLE_ERROR], waits, context), {
      tries: 1,
      error: UNREACHABLE_ERROR,
    });
  }
});

test.run();
