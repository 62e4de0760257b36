/** Tests the queue of writes that wait for a session or a sequence number: order, deadlines and cost. */
import { createHook } from 'node:async_hooks';
import { getEventListeners } from 'node:events';
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import * as assert from 'uvu/assert';
import { withSessions } from '../../src/client/retries/session_channel.ts';
import type { Channel, ChannelOptions } from '../../src/client/types/channel.ts';
import { KvError } from '../../src/foundation/errors.ts';
import type { Ports } from '../../src/foundation/ports.ts';
import type { CommandResult } from '../../src/kv/model/command.ts';
import { decodeCommand, encodePut } from '../../src/wire/commands/command_codec.ts';
import { codeOf, failureOf, thrownBy } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';
import { settled, TestTime } from '../support/test_time.ts';

const TIMEOUT_MS = 1_000;
const PUT: CommandResult = { type: 'put', revision: 2, previous: undefined };

interface SentWrite {
  readonly key: string;
  /** SESSION.SEQUENCE */
  readonly id: string;
  readonly timeoutMs: number | undefined;
  answer(): void;
  expire(): void;
}

/** A session channel over a node that opens sessions at once and answers writes when the test says so. */
class Lab {
  readonly time = new TestTime();
  readonly sent: SentWrite[] = [];
  /** Each answers one request for a start revision. */
  readonly revisions: (() => void)[] = [];
  readonly channel: Channel;
  timersStarted = 0;
  /** Thrown synchronously by every write while it is set. */
  failure: Error | undefined;
  #sessions = 0;

  constructor(maxSessionResults: number) {
    const base = this.time.ports();
    const after: Ports['timers']['after'] = (delayMs, run) => {
      this.timersStarted++;
      return base.timers.after(delayMs, run);
    };
    const remote: Partial<Channel> = {
      needsSession: true,
      write: (command, options) => this.#receive(command, options),
      startRevision: () => new Promise((resolve) => this.revisions.push(() => resolve(1))),
    };
    const ports = { ...base, timers: { ...base.timers, after } };
    this.channel = withSessions(remote as Channel, { ports, maxSessionResults, timeoutMs: TIMEOUT_MS });
  }

  get keys(): string[] {
    return this.sent.map(({ key }) => key);
  }

  async put(key: string, options: ChannelOptions = {}): Promise<CommandResult> {
    return this.channel.write(encodePut(key, 'v', 0, 0, 0, 0), options);
  }

  /** Answers the writes one by one, including those that are sent meanwhile. */
  async answerAll(): Promise<void> {
    await settled();
    for (const write of this.sent) {
      write.answer();
      for (let turn = 0; turn < 8; turn++) await undefined;
    }
  }

  #receive(bytes: Uint8Array, { timeoutMs }: ChannelOptions): Promise<CommandResult> {
    if (this.failure !== undefined) throw this.failure;
    const command = decodeCommand(bytes);
    if (command.type !== 'write')
      return Promise.resolve({ type: 'session', revision: 1, session: ++this.#sessions });
    return new Promise((resolve, reject) => {
      this.sent.push({
        key: Buffer.from(command.operation.key.subarray(1)).toString(),
        id: `${command.id.session}.${command.id.sequence}`,
        timeoutMs,
        answer: () => resolve(PUT),
        expire: () => reject(new KvError('SESSION_EXPIRED', 'gone')),
      });
    });
  }
}

const numbered = (count: number): string[] => Array.from({ length: count }, (_, at) => `k${at}`);

test('a put that cannot be encoded does not block later writes', async () => {
  const lab = new Lab(1);
  const put = async (): Promise<string> => (await Promise.all([lab.put('k'), lab.answerAll()]))[0].type;
  assert.is(await put(), 'put');
  const tooLargeToAllocate = encodePut('k', 'v', 0, 0, 0, 0);
  Object.defineProperty(tooLargeToAllocate, 'length', { value: 2 ** 53 - 1 });
  assert.instance(await thrownBy(() => lab.channel.write(tooLargeToAllocate, {})), RangeError);
  assert.is(await put(), 'put');
});

test('starts one timer and wakes each write once when many writes are queued', async () => {
  const lab = new Lab(8);
  const keys = numbered(500);
  let promises = 0;
  const hook = createHook({ init: (_, type) => void (type === 'PROMISE' && promises++) }).enable();
  await Promise.all([...keys.map((key) => lab.put(key)), lab.answerAll()]).finally(() => hook.disable());
  assert.equal(lab.keys, keys);
  assert.is(lab.timersStarted, 1);
  assert.is(lab.time.timers, 0);
  // Most of these are the lab's own. Waking every waiter at every answer takes hundreds per write.
  assert.ok(promises < 40 * keys.length, `${promises} promises`);
});

test('keeps the write order when a write is issued as another completes', async () => {
  const lab = new Lab(1);
  await Promise.all([lab.put('a').then(() => lab.put('d')), lab.put('b'), lab.put('c'), lab.answerAll()]);
  assert.equal(lab.keys, ['a', 'b', 'c', 'd']);
});

test('resends the writes of an expired session in order, ahead of queued writes', async () => {
  const lab = new Lab(3);
  const puts = ['a', 'b', 'c', 'd', 'e'].map((key) => lab.put(key));
  await settled();
  for (const write of lab.sent.splice(0)) write.expire();
  await Promise.all([...puts, lab.answerAll()]);
  assert.equal(
    lab.sent.map(({ key, id }) => `${key} ${id}`),
    ['a 2.1', 'b 2.2', 'c 2.3', 'd 2.4', 'e 2.5'],
  );
});

test('resends in call order when the writes of an expired session fail late and in another order', async () => {
  const lab = new Lab(3);
  const puts = ['a', 'b', 'c', 'd'].map((key) => lab.put(key));
  await settled();
  const [a, b, c] = lab.sent.splice(0);
  for (const write of [a, c, b]) {
    write!.expire();
    await settled();
  }
  await Promise.all([...puts, lab.answerAll()]);
  assert.equal(lab.keys, ['a', 'b', 'c', 'd']);
});

test("keeps a write's original deadline when its session expires", async () => {
  const lab = new Lab(1);
  await Promise.all([lab.put('opens the session'), lab.answerAll()]);
  const outcome = failureOf(lab.put('a'));
  await lab.time.advance(700);
  lab.sent[1]!.expire();
  await settled();
  assert.is(lab.sent[2]!.timeoutMs, TIMEOUT_MS - 700);
  await lab.time.advance(300);
  lab.sent[2]!.expire();
  await settled();
  assert.is(lab.sent.length, 3);
  const { code, maybeApplied } = await outcome;
  assert.equal([code, maybeApplied], ['TIMEOUT', false]);
});

test('rejects each queued write at its own deadline and never sends it', async () => {
  const lab = new Lab(1);
  const outcomes: string[] = [];
  for (const [key, timeoutMs] of Object.entries({ sent: 900, late: 600, early: 200, patient: 900 }))
    void codeOf(lab.put(key, { timeoutMs })).then((code) => outcomes.push(`${key} ${code}`));
  await settled();
  await lab.time.advance(199);
  assert.equal(outcomes, []);
  await lab.time.advance(1);
  assert.equal(outcomes, ['early TIMEOUT']);
  await lab.time.advance(400);
  assert.equal(outcomes, ['early TIMEOUT', 'late TIMEOUT']);
  await lab.answerAll();
  assert.equal(lab.keys, ['sent', 'patient']);
  assert.is(lab.time.timers, 0);
});

test('cancels queued writes through one abort listener when they share a signal', async () => {
  const lab = new Lab(1);
  const abort = new AbortController();
  const { signal } = abort;
  const first = lab.put('first');
  const cancelled = numbered(20).map((key) => failureOf(lab.put(key, { signal })));
  const last = lab.put('last');
  await settled();
  assert.is(getEventListeners(signal, 'abort').length, 1);
  abort.abort();
  cancelled.push(failureOf(lab.put('aborted before', { signal })));
  for (const { code, maybeApplied } of await Promise.all(cancelled))
    assert.equal([code, maybeApplied], ['CANCELLED', false]);
  assert.is(getEventListeners(signal, 'abort').length, 0);
  await Promise.all([first, last, lab.answerAll()]);
  assert.equal(lab.keys, ['first', 'last']);
});

test('delays a write only for earlier watches that still wait for their start revision', async () => {
  const lab = new Lab(8);
  const watch = (): unknown => lab.channel.startRevision?.(Uint8Array.of(1), 'eventual', {});
  const puts = [lab.put('a'), watch(), lab.put('b'), watch(), lab.put('c'), watch(), lab.put('d')];
  for (const [answered, expected] of [
    [1, ['a']],
    [0, ['a', 'b', 'c']],
    [2, ['a', 'b', 'c', 'd']],
  ] as const) {
    lab.revisions[answered]!();
    await settled();
    assert.equal(lab.keys, expected);
  }
  await Promise.all([...puts, lab.answerAll()]);
});

test('rejects a long write queue without recursion when every send throws', async () => {
  const lab = new Lab(1);
  const codes = numbered(20_000).map((key) => codeOf(lab.put(key)));
  await settled();
  lab.failure = new KvError('CLOSED', 'closed');
  await lab.answerAll();
  assert.equal([...new Set(await Promise.all(codes))], ['fine', 'CLOSED']);
});

test('frees rejected writes while an earlier write is still pending', async () => {
  setFlagsFromString('--expose-gc');
  const collectGarbage: () => void = runInNewContext('gc');
  const lab = new Lab(1);
  const pending = lab.put('pending');
  await settled();
  const abort = new AbortController();
  const outcomes: Promise<string>[] = [];
  const commands = [{ timeoutMs: 100 }, { signal: abort.signal }].map((options) => {
    const command = Uint8Array.from(encodePut('k', 'v', 0, 0, 0, 0));
    outcomes.push(codeOf(Promise.resolve(lab.channel.write(command, options))));
    return new WeakRef(command);
  });
  abort.abort();
  await lab.time.advance(100);
  assert.equal(await Promise.all(outcomes), ['TIMEOUT', 'CANCELLED']);
  collectGarbage();
  assert.equal(
    commands.map((command) => command.deref()),
    [undefined, undefined],
  );
  await Promise.all([pending, lab.answerAll()]);
});

test.run();
