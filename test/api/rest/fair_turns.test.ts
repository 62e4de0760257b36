/**
 * Tests the order in which the requests of two users get the event loop. No real time counts: each read
 * takes one millisecond of the API's clock, and the test starts each turn.
 */
import * as assert from 'uvu/assert';
import { realPorts } from '../../../src/foundation/real_ports.ts';
import { parseConfig } from '../../../src/foundation/settings/config.ts';
import { queue } from '../../../src/layers/queue.ts';
import type { LocalService } from '../../../src/service/service.ts';
import { MemoryDisk } from '../../../src/storage/disk/memory_disk.ts';
import { httpOf } from '../../client/options/http_in_process.ts';
import { startSingleNode } from '../../node/single_node.ts';
import { test } from '../../support/suite.ts';
import { settled } from '../../support/test_time.ts';
import { until } from '../../support/waiting.ts';

const FLOOD = 200;
const READS_PER_TURN = 10;

/** Returns the REST API of a service, and the users of the reads that it has made, in their order. */
function steppedApi(service: LocalService) {
  const readers: string[] = [];
  const nextTurn: (() => void)[] = [];
  const real = realPorts();
  const ports = {
    ...real,
    clock: { ...real.clock, monotonicMs: () => readers.length },
    timers: { ...real.timers, afterIo: (run: () => void) => void nextTurn.push(run) },
  };
  const limits = { ...parseConfig({}).limits, strict: false };
  const as = (user: string) => {
    const counting = new Proxy(service, {
      get(target, name) {
        const member = Reflect.get(target, name);
        if (typeof member !== 'function') return member;
        return (...args: unknown[]) => {
          if (name === 'get' || name === 'scan' || name === 'range') readers.push(user);
          return member.apply(target, args);
        };
      },
    });
    const identity = { user, generation: 1, expiresAtMs: Number.POSITIVE_INFINITY };
    return httpOf({ service: counting, limits }, ports, identity).send;
  };
  const turn = (): Promise<void> => {
    for (const run of nextTurn.splice(0)) run();
    return settled();
  };
  return { readers, as, turn };
}

for (const route of ['schedules', 'jobs?state=ready'])
  test(`serves a user before the ${FLOOD} earlier requests of another for ${route}`, async () => {
    const { node, store } = await startSingleNode(new MemoryDisk());
    try {
      await queue(store, 'q').schedule('s', 1, { everyMs: 3_600_000 });
      await queue(store, 'q').enqueue(1);
      const { readers, as, turn } = steppedApi(node.service);
      const readsOfAnn = (): number => readers.filter((user) => user === 'ann').length;
      const answered: string[] = [];
      const list = (user: string, count: number) => {
        const send = as(user);
        const one = () => send('GET', `/v1/queues/q/${route}`).finally(() => answered.push(user));
        return Promise.all(Array.from({ length: count }, one));
      };

      const flood = list('ann', FLOOD);
      await until(() => readsOfAnn() >= READS_PER_TURN, "Ann's first turn");
      const single = list('bob', 1);
      await until(() => answered.includes('bob'), "Bob's answer in the same turn");
      assert.is(readsOfAnn(), READS_PER_TURN);

      for (let turns = 2; answered.length <= FLOOD; turns++) {
        await turn();
        assert.ok(readsOfAnn() <= turns * READS_PER_TURN, `${readsOfAnn()} reads in ${turns} turns`);
      }
      const texts = [...(await flood), ...(await single)].map(({ text }) => text);
      assert.is(new Set(texts).size, 1);
    } finally {
      await store.close();
    }
  });

test.run();
