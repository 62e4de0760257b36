/** A place for backups in memory, and the archiver that keeps two days in it. */
import type {
  ArchiveObject,
  ArchiveTarget,
  ObjectRange,
} from '../../../src/backup/archive/archive_target.ts';
import { ARCHIVER_DEFAULTS, Archiver } from '../../../src/backup/archiver/archiver.ts';
import type { LogSource } from '../../../src/backup/archiver/log_source.ts';
import type { Logger } from '../../../src/foundation/observability/logger.ts';
import { realPorts } from '../../../src/foundation/real_ports.ts';
import { DAY_MS, HOUR_MS } from './event_loop.ts';

export const ARCHIVE_ID = 'a7c41fe0';

export class MemoryArchive implements ArchiveTarget {
  readonly displayName = 'memory';
  readonly objects = new Map<string, { readonly bytes: Uint8Array; readonly modifiedMs: number }>();

  async *list(prefix: string): AsyncIterable<ArchiveObject> {
    for (const [name, { bytes, modifiedMs }] of [...this.objects])
      if (name.startsWith(prefix)) yield { name, sizeBytes: bytes.length, modifiedMs };
  }

  async get(name: string, range?: ObjectRange): Promise<Uint8Array | undefined> {
    return this.objects.get(name)?.bytes.slice(range?.offset, range && range.offset + range.length);
  }

  async put(name: string, bytes: Uint8Array): Promise<void> {
    this.objects.set(name, { bytes: new Uint8Array(bytes), modifiedMs: Date.now() });
  }

  async putIfAbsent(name: string, bytes: Uint8Array): Promise<boolean> {
    if (this.objects.has(name)) return false;
    await this.put(name, bytes);
    return true;
  }

  async delete(name: string): Promise<void> {
    this.objects.delete(name);
  }

  close(): void {
    // The objects outlive an archiver.
  }

  archiver(source: LogSource, logger: Logger): Archiver {
    const ports = realPorts();
    return new Archiver({
      ...ARCHIVER_DEFAULTS,
      ...{ ports, source, logger, target: this, id: 'archiver', holder: 'archiver' },
      snapshotEveryMs: DAY_MS / 2,
      keepMs: 2 * DAY_MS,
      rereadBytesPerDay: 1024 * 1024,
      // Renewals wait for the beat.
      leaseTtlMs: 3 * HOUR_MS,
      // Compression runs on other threads, in real time.
      seal: { compress: false, random: ports.random },
      lock: () => Promise.reject(new Error('this place has conditional writes')),
    });
  }
}
