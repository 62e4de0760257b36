/**
 * etcd's Maintenance.Snapshot: streams a portable snapshot (docs/formats/snapshot.md), followed by the
 * checksum that etcd clients expect.
 *
 * Invariants:
 * - A slow client applies backpressure, so at most one chunk is waiting to be sent.
 * - The snapshot is released when the call ends.
 */
import type { SnapshotStream } from '../../../service/service.ts';
import { BackpressureGate } from '../../backpressure_gate.ts';
import { SnapshotRequest, SnapshotResponse } from '../messages/cluster.ts';
import { type StreamCall, type StreamHandler, type StreamMethod, streaming } from '../method.ts';
import { type EtcdContext, ResponseHeaders, resolveCallOptions } from './context/etcd_context.ts';

export function snapshotMethod(context: EtcdContext): StreamMethod {
  return streaming(
    'Snapshot',
    SnapshotRequest,
    SnapshotResponse,
    false,
    (call) => new SnapshotCall(context, call),
  );
}

class SnapshotCall implements StreamHandler<object> {
  readonly #context: EtcdContext;
  readonly #call: StreamCall<ReturnType<typeof SnapshotResponse.create>>;
  #closed = false;
  readonly #turnstile = new BackpressureGate();

  constructor(context: EtcdContext, call: StreamCall<ReturnType<typeof SnapshotResponse.create>>) {
    this.#context = context;
    this.#call = call;
  }

  message(): void {
    const { service } = this.#context;
    Promise.resolve(resolveCallOptions(service, this.#call.context))
      .then((options) => service.snapshot(options))
      .then((snapshot) => this.#send(snapshot))
      .then(
        () => {
          if (!this.#closed) this.#call.end();
        },
        (error: unknown) => {
          if (!this.#closed) this.#call.end(error);
        },
      );
  }

  onHalfClose(): void {}

  onClose(): void {
    this.#closed = true;
    this.#turnstile.open();
  }

  onDrain(): void {
    this.#turnstile.open();
  }

  async #send(snapshot: SnapshotStream): Promise<void> {
    const { sizeBytes, chunks } = snapshot.withTrailer();
    const header = new ResponseHeaders(this.#context.service).header(snapshot.revision);
    let left = sizeBytes;
    for await (const blob of chunks) {
      await this.#turnstile.until(() => this.#closed || this.#call.hasRoom);
      // Leaving the loop closes the snapshot's file.
      if (this.#closed) return;
      left -= blob.length;
      this.#call.send({ header, remaining_bytes: left, blob });
    }
  }
}
