/**
 * Charges a connection's incomplete frame to the request budget, and decides whether it is read, waits or is
 * refused. A refused frame is read to its end and dropped, so that the connection's other requests go on.
 *
 * A frame that waits delays the requests after it. So it never waits on a connection that renews leases,
 * unless the client has said that it renews them on another one too, and the node is not refusing those.
 */

import { KvError } from '../../foundation/errors.ts';
import type { CallOptions, Service } from '../../service/service.ts';
import { LENGTH_BYTES } from '../../wire/bytes/frame.ts';
import type { FrameReader } from '../../wire/client/client_frames.ts';
import { SMALL_REQUEST_BYTES } from '../../wire/client/client_frames.ts';
import type { AdmittedClient } from '../admission/admission.ts';
import {
  isSignedIn,
  type RequestSource,
  type Reservation,
  requireLogin,
  tooManyUploads,
} from '../admission/request_budget.ts';

/** A connection's own charge covers an incomplete frame below this size. */
const UNCHARGED_BYTES = 4 * 1024;

interface Reader extends CallOptions {
  resumeReading(): void;
  showLife(): void;
}

interface ChargedFrame {
  readonly reservation: Reservation;
  /** The error to respond with, if the frame was dropped. */
  refusal: Promise<unknown> | undefined;
  isLarge: boolean;
}

export class IncomingFrames implements RequestSource {
  renewsElsewhere = false;
  pausedBytes: number | undefined;
  readonly #frames: FrameReader;
  readonly #service: Service;
  readonly #client: AdmittedClient;
  readonly #reader: Reader;
  #current: ChargedFrame | undefined;
  #usesLeases = false;

  constructor(frames: FrameReader, service: Service, client: AdmittedClient, reader: Reader) {
    this.#frames = frames;
    this.#service = service;
    this.#client = client;
    this.#reader = reader;
  }

  get holdsUp(): 'calls' | 'renewals' {
    if (!this.#usesLeases) return 'calls';
    return !this.renewsElsewhere || this.#client.rejections.isRejecting ? 'renewals' : 'calls';
  }

  get isSignedIn(): boolean {
    return isSignedIn(this.#service, this.#reader);
  }

  /** The connection pauses by the result of `onIncomplete`. */
  pause(): void {}

  resume(): void {
    this.#reader.resumeReading();
  }

  extendTimeout(): void {
    this.#reader.showLife();
  }

  /** Call it when the connection is granted a lease or renews one. */
  noteLease(): void {
    this.#usesLeases = true;
  }

  /** Call it when a frame lacks bytes. Returns false if they must not be read yet. */
  onIncomplete(): boolean {
    const { unreadBytes, declaredBytes } = this.#frames;
    if (unreadBytes < UNCHARGED_BYTES || this.#current?.refusal !== undefined) return true;
    const frame = this.#charge(unreadBytes - LENGTH_BYTES, declaredBytes);
    if (frame.refusal !== undefined) this.#frames.dropPayload();
    return !frame.reservation.isWaiting;
  }

  /** Call it once when a frame is complete. */
  onComplete(): void {
    if (this.#current?.refusal !== undefined) return;
    const { sizeBytes } = this.#frames;
    if (sizeBytes > SMALL_REQUEST_BYTES) this.#charge(sizeBytes, sizeBytes);
    else this.take()?.reservation.release();
  }

  /** Whether the complete frame may wait for a later turn of the event loop. */
  get mayWait(): boolean {
    return this.#current?.refusal === undefined && this.holdsUp === 'calls';
  }

  /** Keeps the complete frame for a later turn. Returns false if it is refused, because it does not fit. */
  keep(): boolean {
    const { sizeBytes } = this.#frames;
    return this.#current === undefined || this.#charge(sizeBytes, sizeBytes).refusal === undefined;
  }

  /** Returns the complete frame if it is large or refused. The caller releases it. */
  take(): ChargedFrame | undefined {
    const frame = this.#current;
    this.#current = undefined;
    return frame;
  }

  close(): void {
    this.#current?.reservation.release();
  }

  #charge(receivedBytes: number, sizeBytes: number): ChargedFrame {
    this.#current ??= { reservation: this.#client.requests.begin(this), refusal: undefined, isLarge: false };
    const frame = this.#current;
    // The login is checked when a frame turns out large and when it is complete, not for each chunk.
    if (receivedBytes > SMALL_REQUEST_BYTES && (!frame.isLarge || receivedBytes === sizeBytes)) {
      const { identity, caller, request } = this.#reader;
      frame.isLarge = true;
      frame.refusal = requireLogin(this.#service, { identity, caller, request })?.then(
        () => new KvError('AUTH_STALE', 'authentication was disabled after the request arrived; retry'),
        (error: unknown) => error,
      );
    }
    if (frame.refusal === undefined && !frame.reservation.update(receivedBytes, sizeBytes))
      frame.refusal = Promise.resolve(tooManyUploads());
    if (frame.refusal !== undefined) frame.reservation.release();
    return frame;
  }
}
