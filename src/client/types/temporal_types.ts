/** The types of Temporal that calls take, by their shape, so that programs compile without its library. */

/** A `Temporal.Instant`. */
export interface TemporalInstant {
  readonly [Symbol.toStringTag]: 'Temporal.Instant';
  readonly epochMilliseconds: number;
  readonly epochNanoseconds: bigint;
}

/** A `Temporal.PlainDate`. */
export interface TemporalPlainDate {
  readonly [Symbol.toStringTag]: 'Temporal.PlainDate';
  readonly year: number;
  readonly month: number;
  readonly day: number;
}
