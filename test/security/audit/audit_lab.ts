/** Test fixture: an audit log on an in-memory disk with a manual clock. */

import { parseConfig } from '../../../src/foundation/settings/config.ts';
import type { AuditSettings } from '../../../src/foundation/settings/config_schema.ts';
import { AuditLog, type AuditLogOptions } from '../../../src/security/audit/audit_log.ts';
import { MemoryDisk } from '../../../src/storage/disk/memory_disk.ts';
import { SteppedPorts } from '../../storage/stepped_ports.ts';
import { RecordedLogger } from '../../support/recorded_logger.ts';

export const FOLDER = '/audit';

export class AuditLab {
  readonly disk = new MemoryDisk();
  readonly ports = new SteppedPorts();
  readonly logger = new RecordedLogger();
  readonly settings: AuditSettings;
  readonly #signer: AuditLogOptions['signer'];

  constructor(settings: Partial<AuditSettings> = {}, signer?: AuditLogOptions['signer']) {
    this.settings = { ...parseConfig({}).audit, ...settings };
    this.#signer = signer;
    this.ports.nowMs = Date.UTC(2026, 11, 24, 8);
  }

  open(): Promise<AuditLog> {
    const { disk, ports, logger, settings } = this;
    return AuditLog.open({ directory: FOLDER, disk, ports, logger, settings, signer: this.#signer });
  }

  /**
   * Opens the log, appends `records` records and closes it. The log rotates files according to the settings.
   */
  async fill(records: number): Promise<void> {
    const log = await this.open();
    for (let i = 0; i < records; i++) {
      log.add('put', `"event":"call","user":"ann","operation":"put","keys":["k${i}"],"result":"OK"`);
      if (i % 50 === 49) await this.flush();
    }
    await log.close();
  }

  /** Advances time so that the log flushes its pending records. */
  async flush(): Promise<void> {
    await this.ports.advance(1_000);
    for (let turn = 0; turn < 20; turn++) await new Promise((resolve) => setImmediate(resolve));
  }

  async fileNames(): Promise<string[]> {
    return (await this.disk.list(FOLDER)).filter((name) => name.startsWith('audit-'));
  }

  async text(name: string): Promise<string> {
    return Buffer.from(await this.disk.readFile(`${FOLDER}/${name}`)).toString();
  }

  /** Returns the parsed records of all log files. */
  async records(): Promise<Record<string, unknown>[]> {
    const texts = await Promise.all((await this.fileNames()).map((name) => this.text(name)));
    return texts.flatMap((text) =>
      text
        .split('\n')
        .filter((line) => line !== '')
        .map((line) => JSON.parse(line)),
    );
  }

  async replace(name: string, text: string): Promise<void> {
    const file = await this.disk.open(`${FOLDER}/${name}`, 'open');
    await file.truncate(0);
    if (text !== '') await file.write([Buffer.from(text)], 0);
    await file.close();
  }
}
