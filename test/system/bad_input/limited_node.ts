/**
 * A `kvorum serve` process on loopback, under the limits that a case gives it, and what it uses of the
 * machine. Every case in this folder that needs such a process starts it here.
 */
import { readdirSync, readFileSync, readlinkSync, writeFileSync } from 'node:fs';
import { propertyOf } from '../../../src/foundation/is_object.ts';
import { Command, type CommandOptions, type ProcessResult } from '../../support/processes.ts';
import { until } from '../../support/waiting.ts';
import { busyMsOf } from './busy_time.ts';

/** Work that takes this much processor time has stalled the node. */
const STALL_MS = 30_000;
/** Long enough to replay a large log on a busy machine. */
const START_LIMIT_MS = 600_000;

export interface NodeLimits extends CommandOptions {
  readonly heapMib?: number;
}

export class LimitedNode {
  readonly command: Command;

  constructor(args: readonly string[], { heapMib, nodeFlags = [], ...options }: NodeLimits) {
    const heap = heapMib === undefined ? [] : [`--max-old-space-size=${heapMib}`];
    this.command = new Command(args, { ...options, nodeFlags: [...heap, ...nodeFlags] });
  }

  /** Returns the fields of the line in which the node announces its addresses. */
  async listening(): Promise<Readonly<Record<string, string>>> {
    const line = (): string | undefined => /^.*"event":"listening".*\n/m.exec(this.command.stdout)?.[0];
    await this.watchOver(until(() => (line() ?? this.ending()) !== undefined, 'the start', START_LIMIT_MS));
    if (line() === undefined) throw new Error(`the node ended with ${this.ending()}`);
    return JSON.parse(line()!);
  }

  /** How the process has ended, with its last words. Undefined while it runs. */
  ending(): string | undefined {
    const end = this.command.child.exitCode ?? this.command.child.signalCode;
    if (end === null) return undefined;
    const { stderr } = this.command;
    return `${end}: ${/^(FATAL ERROR|kvorum:).*/m.exec(stderr)?.[0] ?? stderr.slice(-2_000)}`;
  }

  get busyMs(): number {
    return busyMsOf(this.command.pid);
  }

  /** Waits for `work`, but rejects if the node ends or stalls first. */
  async watchOver<T>(work: Promise<T>): Promise<T> {
    const fromMs = this.busyMs;
    const { promise: failure, reject } = Promise.withResolvers<never>();
    const timer = setInterval(() => {
      if (this.ending() !== undefined) reject(new Error(`the node ended with ${this.ending()}`));
      else if (this.busyMs - fromMs > STALL_MS) reject(new Error(`the node stalled for ${STALL_MS} ms`));
    }, 200);
    return await Promise.race([work, failure]).finally(() => clearInterval(timer));
  }

  /** The peak of the memory that the kernel cannot reclaim, since `resetPeak`. NaN after an exit. */
  peakMib(): number {
    if (this.ending() !== undefined) return Number.NaN;
    // The kernel keeps the peak, so a busy test process misses none.
    const status = readFileSync(`/proc/${this.command.pid}/status`, 'utf8');
    const kib = (name: string): number => Number(new RegExp(`^${name}:\\s*(\\d+)`, 'm').exec(status)?.[1]);
    return Math.ceil((kib('VmHWM') - kib('RssFile')) / 1024);
  }

  resetPeak(): void {
    writeFileSync(`/proc/${this.command.pid}/clear_refs`, '5');
  }

  /** What each open descriptor refers to. */
  descriptors(): string[] {
    const folder = `/proc/${this.command.pid}/fd`;
    return readdirSync(folder).flatMap((number) => {
      try {
        return [readlinkSync(`${folder}/${number}`)];
      } catch (error) {
        // It was closed after the listing.
        if (propertyOf(error, 'code') === 'ENOENT') return [];
        throw error;
      }
    });
  }

  stop(signal?: NodeJS.Signals): Promise<ProcessResult> {
    return this.command.stop(signal);
  }
}

/** Returns the TCP sockets with their two ports and their state. `name` is as in `descriptors`. */
export function tcpSockets(): { name: string; local: number; remote: number; state: string }[] {
  const portOf = (end: string): number => Number.parseInt(end.slice(-4), 16);
  const rows = readFileSync('/proc/net/tcp', 'latin1').trim().split('\n').slice(1);
  return rows.map((row) => {
    const [, local = '', remote = '', state = '', ...rest] = row.trim().split(/ +/);
    return { name: `socket:[${rest[5]}]`, local: portOf(local), remote: portOf(remote), state };
  });
}
