/** When the leader delays a commit notice, and what releases it. */
import * as assert from 'uvu/assert';
import { RaftOutbox } from '../../src/node/replication/ready_loop.ts';
import { ENTRY_COMMAND, type Entry, type Message } from '../../src/raft/types.ts';
import { test } from '../support/suite.ts';
import { TestTime } from '../support/test_time.ts';

const entry = (bytes: number): Entry => ({
  index: 1,
  term: 1,
  kind: ENTRY_COMMAND,
  data: new Uint8Array(bytes),
});
const append = (to: number, commit: number, entries: Entry[] = []) =>
  ({
    type: 'appendRequest',
    from: 1,
    to,
    term: 1,
    prevIndex: commit,
    prevTerm: 1,
    commit,
    entries,
  }) as Message;

function setUp() {
  const time = new TestTime();
  const { clock, timers } = time.ports();
  const sent: Message[] = [];
  const outbox = new RaftOutbox((message) => sent.push(message), clock, timers);
  const commit = (bytes: number, ...messages: Message[]) =>
    outbox.sendReady({ messages, committed: [entry(bytes)] });
  return { time, sent, outbox, commit };
}

test('notifies followers of a small commit at once and of a large one within 5 ms', async () => {
  const { time, sent, commit } = setUp();
  commit(1_000, append(2, 1));
  commit(100_000, append(2, 2));
  await time.advance(4);
  commit(100_000, append(2, 3));
  assert.equal(sent, [append(2, 1)]);
  await time.advance(1);
  assert.equal(sent, [append(2, 1), append(2, 3)]);
});

test('replaces a pending commit notice with the next append, and sends it before other messages', () => {
  const { time, sent, outbox, commit } = setUp();
  commit(100_000, append(2, 1), append(3, 1));
  const next = append(2, 1, [entry(1)]);
  const other = { type: 'timeoutNowRequest', from: 1, to: 3, term: 1 } as Message;
  commit(100_000, next);
  outbox.send(other);
  assert.equal(sent, [next, append(3, 1), other]);
  assert.is(time.timers, 0);
});

test('sends commit notices at once to a peer that forwards calls, and none after close', async () => {
  const { time, sent, outbox, commit } = setUp();
  outbox.noteRequest(2);
  commit(100_000, append(2, 1), append(3, 1));
  outbox.close();
  await time.advance(1_000);
  commit(100_000, append(2, 2));
  assert.equal(sent, [append(2, 1)]);
});

test('sends only the last notice, within 2 ms, when writes follow each other closely', async () => {
  const { time, sent, outbox, commit } = setUp();
  const write = (index: number): void => {
    outbox.sendReady({ messages: [append(2, index - 1, [entry(10)])], committed: [] });
    commit(10, append(2, index));
  };
  const notices = () =>
    sent.flatMap((message) =>
      message.type === 'appendRequest' && message.entries.length === 0 ? message.commit : [],
    );
  for (let index = 1; index <= 100; index++) write(index);
  assert.equal(notices(), [1, 2, 3, 4, 5, 6, 7, 8]);
  sent.length = 0;
  await time.advance(2);
  assert.equal(notices(), [100]);
  write(101);
  assert.equal(notices(), [100, 101], 'the pause has ended the streak');
});

test.run();
