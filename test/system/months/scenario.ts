/** Lets two months pass over one site under one workload, and records the levels. */
import assert from 'node:assert/strict';
import { writeHeapSnapshot } from 'node:v8';
import { messageOf } from '../../../src/foundation/errors.ts';
import type { LogFields, Logger } from '../../../src/foundation/observability/logger.ts';
import { TWO_32 } from './aged_disk.ts';
import { DAY_MS, type EventLoop, HOUR_MS } from './event_loop.ts';
import { DAYS, type Period, type Scenario } from './levels.ts';
import { MemoryArchive } from './memory_archive.ts';
import { startEmbedded, startServers } from './sites.ts';
import { burst, daily, idle, trickle } from './workloads.ts';

const WORKLOADS = { idle, trickle, daily };
/** Clients work between the beats, as they do between ticks. */
const OFFSET_MS = 1_234;

const sum = (numbers: readonly number[]): number => numbers.reduce((one, other) => one + other, 0);

/** Writes its heap snapshots to `folder`. */
export async function passMonths(loop: EventLoop, scenario: Scenario, folder: string): Promise<Period[]> {
  const problems: string[] = [];
  const report = (message: string, { error, ...fields }: LogFields = {}): void => {
    const cause = error === undefined ? '' : messageOf(error);
    problems.push(`day ${(loop.nowMs / DAY_MS).toFixed(2)}: ${message} ${JSON.stringify(fields)} ${cause}`);
  };
  const logger: Logger = { debug: () => undefined, info: () => undefined, warn: report, error: report };
  const site = await (scenario.site === 'servers' ? startServers(logger, loop) : startEmbedded(logger));
  const archive = new MemoryArchive();
  const workload = await WORKLOADS[scenario.workload]({ site, loop, archive, logger });
  assert.ok(loop.nowMs < HOUR_MS, 'the start has not used up the time that is to be measured');
  // A start warns of what the settings leave open.
  problems.length = 0;
  loop.beatMs = scenario.beatMs;

  let hour = 0;
  /** Each period ends with a burst, which meets whatever has piled up. */
  const passUntil = async (day: number): Promise<Period['peaks']> => {
    const peaks = { files: 0, fileBytes: 0, backupFiles: 0, descriptors: 0, timers: 0, longestStep: 0 };
    for (; hour < 24 * day; hour++) {
      await workload.hour(hour);
      await loop.until((hour + 1) * HOUR_MS + OFFSET_MS);
      assert.deepEqual(problems, [], 'nothing is logged as a warning');
      const { disks } = site;
      peaks.files = Math.max(peaks.files, sum(await Promise.all(disks.map((disk) => disk.fileCount()))));
      peaks.fileBytes = Math.max(peaks.fileBytes, sum(disks.map((disk) => disk.usedBytes())));
      peaks.backupFiles = Math.max(peaks.backupFiles, archive.objects.size);
      const descriptors = site.connectionCount() + sum(disks.map(({ openFiles }) => openFiles));
      peaks.descriptors = Math.max(peaks.descriptors, descriptors);
      peaks.timers = Math.max(peaks.timers, loop.timerCount);
    }
    return peaks;
  };
  const period = async (day: number): Promise<Period> => {
    const peaks = await passUntil(day);
    const heapSnapshot = writeHeapSnapshot(`${folder}/${day}.heapsnapshot`);
    await burst(workload.store);
    await loop.sleep(3 * scenario.beatMs);
    return { heapSnapshot, peaks: { ...peaks, longestStep: loop.takeLongestStep() } };
  };

  // The first bursts load the code and fill the caches that later ones use.
  for (let left = 2; left > 0; left--) await burst(workload.store);
  await passUntil(1);
  loop.takeLongestStep();
  const periods = [await period(7), await period(DAYS)];
  for (const node of site.nodes) {
    const { term, revision, appliedIndex } = node.service.status();
    assert.equal(term, TWO_32, 'the first leader still leads');
    if (scenario.workload !== 'idle') assert.ok(revision > TWO_32 && appliedIndex > TWO_32);
  }
  return periods;
}
