/** Tests the tail of an archived log: which pages can extend it, and how small segments are merged. */
import * as assert from 'uvu/assert';
import { generationOf } from '../../src/backup/archive/archive_format.ts';
import { ArchiveReader } from '../../src/backup/archive/archive_reader.ts';
import {
  mergeSegments,
  type SizedSegment,
  segmentsToMerge,
  writeSegment,
} from '../../src/backup/archiver/archived_log.ts';
import { LogTail } from '../../src/backup/archiver/open_generation.ts';
import { realPorts } from '../../src/foundation/real_ports.ts';
import type { Entry } from '../../src/raft/types.ts';
import type { LogPage } from '../../src/wire/client/log_page_codec.ts';
import { EntryBuilder } from '../../src/wire/commands/entry_codec.ts';
import { test } from '../support/suite.ts';
import { MemoryTarget } from './archive_lab.ts';

const generation = generationOf(1, '7').name;
const POSITION = { generation, clusterId: '7', index: 10, term: 3, revision: 5, timeMs: 1_000 };
const SEAL_OPTIONS = { compress: false, random: realPorts().random };

function command(index: number, term: number, timeMs: number): Entry {
  const builder = new EntryBuilder();
  builder.add(Uint8Array.of(1, 2, 3));
  return { index, term, kind: 0, data: builder.finish(timeMs) };
}
const noop = (index: number, term: number): Entry => ({ index, term, kind: 1, data: new Uint8Array(0) });

const page = (more: Partial<LogPage> = {}): LogPage => ({
  ...{ clusterId: '7', node: 1, members: 3, firstIndex: 1, previousTerm: 3, appliedIndex: 20 },
  ...{ revision: 0, timeMs: 0, entries: [], lineage: { terms: [] } },
  ...more,
});

test('buffers log entries until they are archived and keeps their timestamps monotonic', () => {
  const tail = new LogTail(POSITION);
  assert.is(tail.appendPage(page({ entries: [noop(11, 4), command(12, 4, 900)] })), 'follows');
  assert.is(
    tail.appendPage(page({ previousTerm: 4, entries: [command(13, 4, 1_500)], revision: 7 })),
    'follows',
  );
  assert.equal(
    [tail.nextIndex, tail.termOf(10), tail.termOf(12), tail.termOf(14), tail.termOf(9)],
    [14, 3, 4, 0, undefined],
  );
  const waiting = tail.pendingSegment(2)!;
  const times = { fromMs: 1_000, toMs: 1_500 };
  assert.equal(waiting.segment, { generation, first: 11, last: 13, revision: 7, ...times, leaseTerm: 2 });
  assert.is(waiting.previousTerm, 3);
  tail.markArchived(waiting.segment);
  assert.equal([tail.archivedIndex, tail.revision, tail.timeMs, tail.waitingBytes], [13, 7, 1_500, 0]);
  assert.is(tail.pendingSegment(2), undefined);
});

test('distinguishes a diverged cluster history from a truncated log and from a new node', () => {
  const verdictOn = (more: Partial<LogPage>) => new LogTail(POSITION).appendPage(page(more));
  assert.is(verdictOn({ clusterId: '8' }), 'other', 'a restored cluster');
  assert.is(verdictOn({ appliedIndex: 9 }), 'other', 'a cluster that has lost the end of its log');
  assert.is(verdictOn({ previousTerm: 4 }), 'other', 'which has grown again since');
  assert.is(verdictOn({ firstIndex: 12, previousTerm: 0 }), 'cut');
  assert.is(verdictOn({ firstIndex: 11, previousTerm: 0 }), 'follows');
  const fresh = new LogTail({ ...POSITION, term: 0 });
  assert.is(fresh.appendPage(page({ previousTerm: 6 })), 'follows');
  assert.is(fresh.termOf(10), 6, 'learned from the first page');
});

test('merges archived log segments of similar size when there are many, except large ones', () => {
  const run = (sizes: readonly number[]): SizedSegment[] =>
    sizes.map((sizeBytes, at) => ({
      sizeBytes,
      segment: {
        generation,
        first: at * 2 + 1,
        last: at * 2 + 2,
        revision: 0,
        fromMs: 0,
        toMs: 0,
        leaseTerm: 1,
      },
    }));
  const small = Array.from({ length: 16 }, () => 1_000);
  const merged = (sizes: readonly number[]): number | undefined => segmentsToMerge(run(sizes))?.length;
  assert.is(merged(small.slice(1)), undefined);
  assert.is(merged(small), 16);
  assert.is(merged([20_000_000, ...small]), 16);
  assert.is(merged([100_000, ...small.slice(1)]), undefined, 'one larger does not count');
  assert.is(merged([9_000_000, 9_000_000]), 2);
  const broken = run(small).filter((_, at) => at !== 8);
  assert.is(segmentsToMerge(broken), undefined, 'not over a gap');
});

test('keeps all entries in a merged log segment and does not merge it again', async () => {
  const target = new MemoryTarget();
  const options = { target, seal: SEAL_OPTIONS, leaseTerm: 5 };
  const segments: SizedSegment[] = [];
  for (let index = 1; index <= 17; index++) {
    const segment = {
      generation,
      first: index,
      last: index,
      revision: index,
      fromMs: index,
      toMs: index,
      leaseTerm: 1,
    };
    const content = { previousTerm: index === 1 ? 0 : 2, entries: [command(index, 2, index)] };
    segments.push({ segment, sizeBytes: await writeSegment(options, segment, content) });
  }
  const after = (await mergeSegments(options, segments))!;
  const merged = { generation, first: 1, last: 16, revision: 16, fromMs: 1, toMs: 16, leaseTerm: 5 };
  assert.equal(
    after.map(({ segment }) => segment),
    [merged, segments[16]!.segment],
  );
  assert.is(await mergeSegments(options, after), undefined);
  const { entries } = await new ArchiveReader(target).segment(merged);
  assert.equal(
    entries.map(({ data }) => [...data]),
    segments.slice(0, 16).map(({ segment: { first } }) => [...command(first, 2, first).data]),
  );
});

test('merges a log segment with more entries than a function call can take as arguments', async () => {
  const options = { target: new MemoryTarget(), seal: { ...SEAL_OPTIONS, compress: true }, leaseTerm: 1 };
  const segments: SizedSegment[] = [];
  let first = 1;
  for (const count of [200_000, ...Array<number>(15).fill(1)]) {
    const entries = Array.from({ length: count }, (_, at) => noop(first + at, 3));
    const segment = {
      generation,
      first,
      last: first + count - 1,
      revision: 1,
      fromMs: 1,
      toMs: 1,
      leaseTerm: 1,
    };
    segments.push({ segment, sizeBytes: await writeSegment(options, segment, { previousTerm: 3, entries }) });
    first += count;
  }
  assert.is((await mergeSegments(options, segments))?.length, 1);
});

test.run();
