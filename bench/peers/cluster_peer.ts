/** The interface through which the cluster benchmarks drive a replicated store. */
export interface Peer {
  readonly name: string;
  put(key: Uint8Array, value: Uint8Array): Promise<unknown>;
  /** Linearizable. Absent for a peer that only writes. */
  get?(key: Uint8Array): Promise<Uint8Array | undefined>;
  /** Applies all puts in one transaction. */
  readonly txn?: (puts: readonly { key: Uint8Array; value: Uint8Array }[]) => Promise<unknown>;
  residentMb(): number | undefined;
  stop(): Promise<void>;
}
