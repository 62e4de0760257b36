/**
 * Decides, while a large frame arrives, whether its connection keeps it (request_budget.ts). A refused frame
 * is read to its end and dropped, so that the connection and its other requests go on.
 */
import { KvError } from '../../foundation/errors.ts';
import type { CallOptions, Service } from '../../service/service.ts';
import type { FrameReader } from '../../wire/client/client_frames.ts';
import {
  type RequestBudget,
  Reservation,
  requireLogin,
  SMALL_REQUEST_BYTES,
  tooManyUploads,
} from '../request_budget.ts';

/** The state of one large frame. */
export interface LargeFrame {
  readonly reservation: Reservation;
  /** The error to respond with, if the frame was dropped. */
  refusal: Promise<unknown> | undefined;
}

export class LargeFrames {
  readonly #frames: FrameReader;
  readonly #service: Service;
  readonly #budget: RequestBudget;
  readonly #source: CallOptions;
  #current: LargeFrame | undefined;

  constructor(frames: FrameReader, service: Service, budget: RequestBudget, source: CallOptions) {
    this.#frames = frames;
    this.#service = service;
    this.#budget = budget;
    this.#source = source;
  }

  /** Call it when a frame lacks bytes. */
  onIncomplete(): void {
    const { unreadBytes } = this.#frames;
    if (unreadBytes <= SMALL_REQUEST_BYTES || this.#current?.refusal !== undefined) return;
    if (this.#admit(unreadBytes).refusal !== undefined) this.#frames.dropPayload();
  }

  /** Call it when a frame is complete. Returns undefined for a small one. The caller releases a large one. */
  onComplete(): LargeFrame | undefined {
    const { sizeBytes } = this.#frames;
    if (sizeBytes <= SMALL_REQUEST_BYTES && this.#current === undefined) return undefined;
    const frame = this.#current?.refusal === undefined ? this.#admit(sizeBytes) : this.#current;
    this.#current = undefined;
    return frame;
  }

  close(): void {
    this.#current?.reservation.release();
  }

  #admit(sizeBytes: number): LargeFrame {
    this.#current ??= { reservation: new Reservation(this.#budget), refusal: undefined };
    const frame = this.#current;
    const { identity, caller, request } = this.#source;
    frame.refusal = requireLogin(this.#service, { identity, caller, request })?.then(
      () => new KvError('AUTH_STALE', 'rights were still enforced when the request arrived; try again'),
      (error: unknown) => error,
    );
    if (frame.refusal === undefined && !frame.reservation.resize(sizeBytes))
      frame.refusal = Promise.resolve(tooManyUploads());
    if (frame.refusal !== undefined) frame.reservation.release();
    return frame;
  }
}
