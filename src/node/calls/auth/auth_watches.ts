/**
 * Watches and the rights to them: checked when a watch begins, and again whenever users or rights change.
 *
 * Invariants: what is applied after a right has gone is not delivered by a watch that needed it: the watch is taken off in the same turn, before the next command. Its reader is told that a right is
 * missing only if that is still so when this node is up to date: one that applies what it has missed meets rights that were taken and given back long ago.
 */

import { asError, KvError } from '../../../errors.ts';
import type { Identity } from '../../../security/identity.ts';
import type { WatchHandle, WatchSink } from '../../../service/service.ts';
import type { WatchRequest } from '../../../wire/messages/messages.ts';
import type { AuthGate } from './auth_gate.ts';

interface Held {
  readonly identity: Identity | undefined;
  readonly request: WatchRequest;
  readonly sink: WatchSink;
  readonly handle: WatchHandle;
}

export class AuthWatches {
  readonly #gate: AuthGate;
  readonly #fresh: () => Promise<void>;
  readonly #held = new Set<Held>();

  /** @param fresh resolves when this node has applied all that was acknowledged before */
  constructor(gate: AuthGate, fresh: () => Promise<void>) {
    this.#gate = gate;
    this.#fresh = fresh;
    gate.auth.onChange = () => this.#check();
  }

  /** Begins a watch by `start`. @throws KvError PERMISSION_DENIED, USER_EMPTY, UNAUTHENTICATED, and what `start` throws */
  start(
    request: WatchRequest,
    sink: WatchSink,
    identity: Identity | undefined,
    start: (request: WatchRequest, sink: WatchSink) => WatchHandle,
  ): WatchHandle {
    this.#gate.checkKeys(identity, request.start, request.end);
    let held: Held | undefined;
    const handle = start(request, {
      deliver: (batch) => sink.deliver(batch),
      end: (error) => {
        if (held !== undefined) this.#held.delete(held);
        sink.end(error);
      },
    });
    // Its token held when it began: a watch outlives that, but neither its user nor its rights.
    const lasting = identity && { ...identity, expiresAtMs: 0 };
    const one: Held = { identity: lasting, request: kept(request), sink, handle };
    held = one;
    this.#held.add(one);
    return {
      fromRevision: handle.fromRevision,
      resume: () => handle.resume(),
      progress: () => handle.progress(),
      cancel: () => {
        this.#held.delete(one);
        handle.cancel();
      },
    };
  }

  #check(): void {
    for (const held of this.#held) {
      const { identity, request, sink, handle } = held;
      try {
        this.#gate.checkKeys(identity, request.start, request.end);
      } catch (error) {
        if (!(error instanceof KvError)) throw error;
        this.#held.delete(held);
        handle.cancel();
        void this.#reasonFor(held).then((reason) => sink.end(reason));
      }
    }
  }

  /** Why a watch ends that has lost a right here. */
  async #reasonFor({ identity, request }: Held): Promise<Error> {
    try {
      await this.#fresh();
      this.#gate.checkKeys(identity, request.start, request.end);
    } catch (error) {
      return asError(error);
    }
    return new KvError('UNAVAILABLE', 'this node was behind: watch on from another one');
  }
}

/** The request's keys may be views of a frame that is gone by then. */
function kept(request: WatchRequest): WatchRequest {
  const { start, end } = request;
  return {
    ...request,
    start: new Uint8Array(start),
    end: end === undefined ? undefined : new Uint8Array(end),
  };
}
