/** A disk in memory whose asynchronous operations hang or are slow. Patterns match "OPERATION PATH". */
import { MemoryDisk } from '../../src/storage/disk/memory_disk.ts';
import { sleep } from '../support/waiting.ts';

export class HangingDisk {
  readonly disk = new MemoryDisk({
    delay: (operation, path) =>
      this.#fault?.pattern.test(`${operation} ${path}`) ? this.#fault.wait() : undefined,
  });
  readonly #held: (() => void)[] = [];
  #fault: { readonly pattern: RegExp; wait(): Promise<void> } | undefined;

  hang(pattern = /./): void {
    this.#fault = { pattern, wait: () => new Promise((resolve) => this.#held.push(resolve)) };
  }

  slowDown(pattern: RegExp, latencyMs: number): void {
    this.#fault = { pattern, wait: () => sleep(latencyMs) };
  }

  release(): void {
    this.#fault = undefined;
    for (const resume of this.#held.splice(0)) resume();
  }
}
