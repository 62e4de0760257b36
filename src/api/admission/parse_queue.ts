/**
 * Parses large requests one at a time, whichever API they came through. One parse can take half a second, so
 * several in a row would pause the node.
 *
 * Invariants:
 * - At most one request is parsed in a turn of the event loop. After a long step, the queue pauses so that
 *   the node can do other work.
 * - Only one request is between `decode` and `parse`, so only one decoded copy is in memory.
 * - A request whose client has gone leaves the queue at once, because no budget counts its body any more.
 */

import { nextTurn, pauseIfLong } from '../../foundation/pacing/turns.ts';
import type { Ports, Timers } from '../../foundation/ports.ts';
import { clientGoneError } from '../../service/client_gone.ts';

interface Steps<Decoded, Result> {
  decode(): Decoded;
  parse(decoded: Decoded): Result;
}

/** The last queued request of each node. The key is `Timers`, which all listeners of a node share. */
const queueEnds = new WeakMap<Timers, Promise<unknown>>();

/**
 * Runs `decode`, then `parse` on its result, when the requests before are parsed. Rejects if either throws.
 * The queue does not wait for a promise that `parse` returns.
 * @throws KvError CANCELLED if the client goes away first
 */
export function queueParse<Decoded, Result>(
  ports: Ports,
  request: Steps<Decoded, Result>,
  client?: { onAborted(run: () => void): void },
): Promise<Awaited<Result>> {
  let steps: typeof request | undefined = request;
  const { clock, timers } = ports;
  return new Promise((resolve, reject) => {
    client?.onAborted(() => {
      if (steps !== undefined) reject(clientGoneError());
      steps = undefined;
    });
    const run = async (): Promise<void> => {
      if (steps === undefined) return;
      let startedMs = clock.monotonicMs();
      try {
        const decoded = steps.decode();
        const pause = pauseIfLong(ports, startedMs);
        if (pause !== undefined) {
          await pause;
          startedMs = clock.monotonicMs();
        }
        // If the client disconnected during the pause, the abort handler has rejected the promise.
        resolve(steps?.parse(decoded) as Awaited<Result>);
      } catch (error) {
        reject(error);
      }
      steps = undefined;
      await nextTurn(timers);
      await pauseIfLong(ports, startedMs);
    };
    queueEnds.set(timers, (queueEnds.get(timers) ?? Promise.resolve()).then(run));
  });
}
