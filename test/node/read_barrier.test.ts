/** Tests the deadlines of the reads that share a round. */

import * as assert from 'uvu/assert';
import type { KvError } from '../../src/foundation/errors.ts';
import { ReadBarrier } from '../../src/node/replication/read_barrier.ts';
import { test } from '../support/suite.ts';
import { turns } from '../support/waiting.ts';

class Lab {
  nowMs = 0;
  context = 0;
  readonly ends: string[] = [];
  readonly reads = new ReadBarrier({
    readIndex: (context) => {
      this.context = context;
      return true;
    },
    nowMs: () => this.nowMs,
    timeoutMs: 1_000,
    retryMs: 300,
  });

  read(name: string, timeoutMs?: number): void {
    this.reads.wait(timeoutMs).then(
      () => this.ends.push(`${name} ok`),
      ({ message }: KvError) => this.ends.push(`${name} at ${this.nowMs}: ${message}`),
    );
  }

  async runTo(endMs: number): Promise<void> {
    while (this.nowMs < endMs) {
      this.reads.poll();
      this.nowMs += 50;
      this.reads.sweep();
      await turns(1);
    }
  }
}

test('answers a read that has joined a retried round after the older reads have timed out', async () => {
  const lab = new Lab();
  lab.read('old');
  await lab.runTo(900);
  lab.read('new');
  await lab.runTo(1_100);
  lab.reads.onReadStates([{ context: lab.context, index: 1 }], 1);
  await turns(1);
  assert.match(lab.ends.join('\n'), /^old at 1000: .*majority.*\nnew ok$/);
});

test('blames its own lag when the leader has confirmed the read', async () => {
  const lab = new Lab();
  lab.read('read', 2_000);
  lab.reads.poll();
  lab.reads.onReadStates([{ context: lab.context, index: 2 }], 1);
  await lab.runTo(2_000);
  assert.match(lab.ends.join(), /^read at 2000: .*this node is behind/);
});

test('fails each read of a round at its own timeout', async () => {
  const lab = new Lab();
  for (const timeoutMs of [700, 200, undefined, 200, 1_500]) lab.read(`${timeoutMs}`, timeoutMs);
  await lab.runTo(1_500);
  assert.equal(
    lab.ends.map((end) => end.split(':')[0]),
    ['200 at 200', '200 at 200', '700 at 700', 'undefined at 1000', '1500 at 1500'],
  );
});

test('shares one promise among the reads of a turn', () => {
  const { reads } = new Lab();
  assert.is(reads.wait(), reads.wait());
  assert.is(reads.wait(200), reads.wait(199));
});

test("bounds the reads that outlast the node's timeout, until they end", async () => {
  const lab = new Lab();
  for (let i = 0; i < 65_536; i++) lab.reads.wait(2_000);
  lab.read('excess', 2_000);
  await lab.runTo(2_000);
  lab.read('later', 2_000);
  await lab.runTo(2_050);
  assert.match(lab.ends.join('\n'), /^excess at 50: too many[^\n]*$/);
});

test.run();
