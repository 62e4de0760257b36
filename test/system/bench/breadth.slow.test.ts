/** Runs every row of the breadth benchmark on tiny inputs. A row fails if an answer is wrong. */
// needs: etcd, etcdctl, nats-server, redis-server, sqlite3
import * as assert from 'uvu/assert';
import { BREADTH_SECTIONS, run, timesOfCalls, weakestFirst } from '../../../bench/cases/breadth/run.ts';
import { BARS } from '../../../bench/harness/bars.ts';
import type { BenchOptions, BenchResult } from '../../../bench/harness/result.ts';
import { requireBinaries } from '../../support/binaries.ts';
import { temporaryDirectory } from '../../support/processes.ts';
import { test } from '../../support/suite.ts';

async function measure(section: string, rowWords: string[] = []): Promise<BenchResult[]> {
  const results: BenchResult[] = [];
  const tiny = { scale: 0.002, seconds: 0.001, rounds: 1 };
  const options = {
    ...tiny,
    sections: [section],
    rowWords,
    systems: [],
    directory: temporaryDirectory(),
    log() {},
  };
  await run((result) => results.push(result), options as unknown as BenchOptions);
  return results;
}

if (requireBinaries(['etcd', 'etcdctl', 'nats-server', 'redis-server', 'sqlite3']) !== undefined) {
  const measured = new Set<string>();
  for (const section of BREADTH_SECTIONS)
    test(`measures the section ${section} for Kvorum and for a peer`, async () => {
      const results = await measure(section);
      assert.ok(new Set(results.map(({ peer }) => peer)).size > 1);
      for (const { peer, case: name, opsPerSecond } of results) {
        assert.ok(opsPerSecond! > 0, name);
        measured.add(`${peer} ${name}`);
      }
    });

  test('has measured both sides of its targets', () => {
    const sides = BARS.filter(({ of }) => /^(rest|tls|command|program)\b/.test(of.case)).flatMap(
      ({ of, over }) => (typeof over === 'number' ? [of] : [of, over]),
    );
    assert.ok(sides.length > 0);
    for (const { peer, case: name } of sides)
      assert.ok(
        measured.has(`${peer} ${name.replace(/\d+(?= rows)/, (rows) => `${Number(rows) / 500}`)}`),
        `${peer} ${name}`,
      );
  });
}

test('runs only the rows whose title has the word', async () => {
  const results = await measure('embedded', ['increment']);
  assert.equal(
    results.map(({ peer }) => peer),
    ['kvorum', 'lmdb'],
  );
});

test('lists the weakest ratio first, and rows without a peer last', () => {
  const of = (name: string, opsPerSecond: number) => ({ peer: 'any', case: name, opsPerSecond });
  const lines = weakestFirst([
    [of('alone', 1), undefined],
    [of('ahead', 2), of('ahead', 1)],
    [of('behind', 5), of('behind', 20)],
  ]);
  assert.equal(
    lines.slice(1).map((line) => line.trim().split(/ +/, 2).join(' ')),
    ['0.25 behind', '2.00 ahead', '- alone'],
  );
});

test("gives each side's wall time, processor time and memory, and Kvorum's ratio to the others", () => {
  const of = (peer: string, opsPerSecond: number) => ({
    peer,
    case: 'export',
    opsPerSecond,
    cpuMs: 70,
    clientRssMb: 90,
  });
  assert.equal(
    timesOfCalls([[of('kvorum', 10), of('0.9.0', 4)]])
      .slice(1)
      .map((line) => line.trim().replace(/ +/g, ' ')),
    ['export kvorum 100 70 -+90', 'export 0.9.0 250 70 -+90 2.50'],
  );
});

test.run();
