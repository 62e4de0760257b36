/** Traffic metrics for one peer, counted since the peer was added. */
import { exponentialBounds, Histogram } from '../src/foundation/observability/metrics/instruments.ts';

/** Buckets from 0.1 ms to 3.3 s, the same as in etcd. */
const ROUND_TRIP_BOUNDS = exponentialBounds(0.0001, 2, 16);

export class PeerTraffic {
  /** `sentBytes` and `receivedBytes` count only frame payloads. */
  sentBytes = 0;
  receivedBytes = 0;
  /** Frames not sent because there was no connection, the queue was full or the frame was too large. */
  failures = 0;
  /** Time from a ping to its pong. */
  readonly roundTripSeconds = new Histogram(ROUND_TRIP_BOUNDS);
}
