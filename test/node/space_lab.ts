/** An embedded node on a memory disk, in virtual time, with a model of its live data. */
import * as assert from 'uvu/assert';
import type { ConfigInput } from '../../src/foundation/settings/config.ts';
import { SeededRandom } from '../../src/sim/core/seeded_random.ts';
import { MemoryDisk } from '../../src/storage/disk/memory_disk.ts';
import { text } from '../support/bytes.ts';
import { codeOf } from '../support/outcomes.ts';
import { blockFor, testPorts } from '../support/virtual_time.ts';
import { sleep } from '../support/waiting.ts';
import { diskUntilCrash } from './disk_of_this_life.ts';
import { startSingleNode } from './single_node.ts';
import { PausablePorts } from './sleepy_ports.ts';

export const KIB = 1024;
export const MIB = 1024 * KIB;
const DAY_MS = 86_400_000;
/** Text that does not compress. */
const NOISE = Buffer.from(new SeededRandom(0).bytes(MIB)).toString('base64');

export class SpaceLab {
  readonly disk: MemoryDisk;
  readonly live = new Map<string, { readonly value: string; readonly expires: boolean }>();
  readonly #config: ConfigInput;
  #started!: Awaited<ReturnType<typeof startSingleNode>>;
  #ports = new PausablePorts();
  #writes = 0;

  private constructor(capacityBytes: number, config: ConfigInput) {
    this.disk = new MemoryDisk({ capacityBytes });
    this.#config = { ...config, storage: { durability: 'fsync', tableSizeBytes: MIB, ...config.storage } };
  }

  static async run(capacityBytes: number, config: ConfigInput, work: (lab: SpaceLab) => Promise<void>) {
    const lab = new SpaceLab(capacityBytes, config);
    await lab.open();
    try {
      await work(lab);
    } finally {
      lab.kill();
    }
  }

  get store() {
    return this.#started.store;
  }

  get engine() {
    return this.#started.node.parts.storage.engine;
  }

  get liveBytes() {
    return [...this.live].reduce((sum, [key, { value }]) => sum + key.length + value.length, 0);
  }

  async open() {
    const { wallOffsetMs } = this.#ports;
    const ports = Object.assign(new PausablePorts(), { wallOffsetMs });
    this.#ports = ports;
    const disk = diskUntilCrash(this.disk) as MemoryDisk;
    this.#started = await startSingleNode(disk, this.#config, 'turn', { ports, embedded: true });
  }

  async reopen() {
    await this.store.close();
    await this.open();
  }

  kill() {
    this.disk.crash('all', () => 0);
    this.#started.node.halt();
  }

  /** Returns false if the disk is full. Keys that expire do so within a day. */
  async put(entries: readonly (readonly [key: string, bytes: number])[], expires = false) {
    const puts = [...new Map(entries)].map(([key, bytes]) => ({
      type: 'put' as const,
      key,
      value: `<v${++this.#writes}>`.padEnd(bytes, NOISE.slice((this.#writes * 7919) % MIB)),
      ...(expires && { ttlMs: DAY_MS / 2 }),
    }));
    const code = await codeOf(this.store.batch(puts));
    if (code.endsWith('NO_SPACE')) return false;
    assert.is(code, 'fine');
    for (const { key, value } of puts) this.live.set(key, { value, expires });
    return true;
  }

  async delete(keys: readonly string[]) {
    for (let at = 0; at < keys.length; at += 100)
      await this.store.batch(keys.slice(at, at + 100).map((key) => ({ type: 'delete', key })));
    for (const key of keys) this.live.delete(key);
  }

  async deletePrefix(prefix: string) {
    await this.store.deleteRange({ prefix });
    for (const key of this.live.keys()) if (key.startsWith(prefix)) this.live.delete(key);
  }

  skipDay() {
    this.#ports.wallOffsetMs += DAY_MS;
    for (const [key, { expires }] of this.live) if (expires) this.live.delete(key);
  }

  /** Waits in steps of 10 ms, because each virtual millisecond costs many turns of the event loop. */
  async wait(ms: number) {
    for (const endMs = testPorts.clock.monotonicMs() + ms; testPorts.clock.monotonicMs() < endMs;) {
      blockFor(9);
      await sleep(1);
    }
  }

  async settlesWithin(bytes: number) {
    for (let seconds = 0; seconds < 90 && this.disk.usedBytes() > bytes; seconds++) await this.wait(1_000);
    const usedBytes = this.disk.usedBytes();
    assert.ok(usedBytes <= bytes, `${usedBytes} bytes on the disk for ${this.liveBytes} of data`);
  }

  async checkData() {
    let count = 0;
    for await (const { key, value } of this.store.scan({ prefix: '' })) {
      assert.ok(text(value) === this.live.get(text(key))?.value, `the value of ${text(key)}`);
      count++;
    }
    assert.is(count, this.live.size);
  }
}
