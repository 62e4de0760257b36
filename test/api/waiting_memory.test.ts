/** Tests that requests which wait on a node, for a lock or for their next page, hold bounded memory. */
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import * as assert from 'uvu/assert';
import { Contender, MAX_CONTENDERS } from '../../src/api/contender.ts';
import { KvError } from '../../src/foundation/errors.ts';
import { realPorts } from '../../src/foundation/real_ports.ts';
import { parseConfig } from '../../src/foundation/settings/config.ts';
import { RangeReads } from '../../src/node/calls/reads/range_reads.ts';
import { decodeCommand, encodePut } from '../../src/wire/commands/command_codec.ts';
import { key, range } from '../kv/commands.ts';
import { codeOf } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';
import { turns } from '../support/waiting.ts';
import { FakeService } from './fake_service.ts';

test('rejects a lock waiter above the per-node limit until others leave', async () => {
  const [service, ports] = [new FakeService(), realPorts()];
  let fail = (_: KvError): void => undefined;
  const written = new Promise<never>((_, reject) => (fail = reject));
  service.write = () => written;
  const limits = { signal: new AbortController().signal, timeoutMs: undefined };
  const acquire = (on = ports) =>
    codeOf(() => new Contender(service, on, {}, limits).acquire(key('lock'), 0n, key('value')));
  const waiting = Array.from({ length: MAX_CONTENDERS }, () => acquire());
  const [oneMore, onAnotherNode] = [acquire(), acquire(realPorts())];
  await turns(1);
  fail(new KvError('NO_LEADER', 'no leader'));
  assert.is(await oneMore, 'OVERLOADED');
  assert.equal([...new Set(await Promise.all([...waiting, onAnotherNode]))], ['NO_LEADER']);
  assert.is(await acquire(), 'NO_LEADER');
});

test('releases the previous page of a range while it waits for the next one', async () => {
  const service = new FakeService();
  for (const name of ['a', 'b', 'c'])
    service.store.apply(decodeCommand(encodePut(name, key(name), 0, 0, 0, 0)));
  const pages: WeakRef<object>[] = [];
  const kept: number[] = [];
  setFlagsFromString('--expose-gc');
  const reads = new RangeReads(
    {
      get: (request) => service.get(request),
      async scan(request) {
        await turns(1);
        runInNewContext('gc')();
        kept.push(pages.filter((page) => page.deref() !== undefined).length);
        const page = await service.scan({ ...request, limit: 1 });
        pages.push(new WeakRef(page.records));
        return page;
      },
    },
    service.store,
    realPorts(),
    parseConfig({}).node,
  );
  const { records } = await reads.range({
    ...range('a', 'z'),
    level: 'eventual',
    minRevision: 0,
    maxBytes: 0,
  });
  assert.is(records.length, 3);
  assert.equal(kept, [0, 0, 0]);
});

test.run();
