/**
 * The options and results exchanged between bench/main.ts and the benchmark modules.
 *
 * A module exports `run(emit, options): Promise<void>` and calls `emit` once per peer and case. A case name
 * denotes the same workload for every peer, so bars.ts can compute ratios by name.
 */
export interface BenchResult {
  /** The system measured: 'kvorum', 'lmdb', 'etcd', or a Kvorum component in a microbenchmark. */
  readonly peer: string;
  /** The workload's name, identical for every peer. */
  readonly case: string;
  /** Undefined if the case measures only memory. */
  readonly opsPerSecond?: number | undefined;
  readonly p50Us?: number | undefined;
  readonly p95Us?: number | undefined;
  readonly p99Us?: number | undefined;
  readonly p999Us?: number | undefined;
  readonly longestWaitMs?: number | undefined;
  /**
   * Key and value throughput in 10^6 bytes per second. Set if it is more informative than the operation rate.
   */
  readonly mbPerSecond?: number | undefined;
  /** Per cent of the measured time that the process spent collecting garbage. */
  readonly gcPercent?: number | undefined;
  /** CPU use of the measured process, as a percentage of one core. */
  readonly cpuPercent?: number | undefined;
  /** CPU time per operation, summed over all processes involved. */
  readonly cpuMs?: number | undefined;
  /** The servers' part of `cpuMs`. */
  readonly serverCpuMs?: number | undefined;
  /** The client's memory, if `rssMb` is that of the servers alone. */
  readonly clientRssMb?: number | undefined;
  /** Memory overhead per key, excluding the key and value bytes. */
  readonly bytesPerKey?: number | undefined;
  /** Resident memory of the measured process or processes, MiB. */
  readonly rssMb?: number | undefined;
  /** Bytes that the block device wrote, for each byte of the values that were put. */
  readonly bytesPerByte?: number | undefined;
  /** The disk space of a store, divided by its live data and retained history. */
  readonly diskRatio?: number | undefined;
  /** The course of a load that was held. */
  readonly samples?: readonly Sample[] | undefined;
  /** Sizes, settings and other context for interpreting the result. */
  readonly note?: string | undefined;
}

/** About a second of a held load. A figure that the system does not offer is undefined. */
export interface Sample {
  /** The time from the start of the load to the end of the sample. */
  readonly atSeconds: number;
  readonly opsPerSecond: number;
  readonly longestWaitMs: number;
  readonly bytesPerByte?: number | undefined;
  readonly rssMb?: number | undefined;
  /** The store's disk space, and its live data and retained history, in 10^6 bytes. */
  readonly diskMb?: number | undefined;
  readonly keptMb?: number | undefined;
}

export type Emit = (result: BenchResult) => void;

export interface BenchOptions {
  /** Approximate duration of one timed round. */
  readonly seconds: number;
  /** Number of rounds. The median is reported. */
  readonly rounds: number;
  /** Also measure a three-node etcd, if it is installed. */
  readonly etcd: boolean;
  /** The other engines to compare with Kvorum's. */
  readonly peers: 'none' | 'lmdb' | 'all';
  /** Write the chart of the engine or steady benchmark into build/. */
  readonly chart: boolean;
  /** Print each engine benchmark step to standard error, because results appear only when a section ends. */
  readonly progress: boolean;
  /** Number of leader kills in the failover benchmark. */
  readonly kills: number;
  /** Key counts for the engine benchmark's small and large cases. */
  readonly keys: number;
  readonly largeKeys: number;
  /** Engine benchmark sections to run. Empty means all. */
  readonly sections: readonly string[];
  /** The breadth and layers benchmarks run the rows whose title has one of these. Empty means all. */
  readonly rowWords: readonly string[];
  /** The factor on the sizes of its inputs. */
  readonly scale: number;
  /** How long the steady benchmark holds a load. */
  readonly holdSeconds: number;
  /** Calls a second in the steady benchmark's cases at a fixed rate. */
  readonly rate: number;
  /** Number of keys that the steady and aged benchmarks load. Undefined means the usual number of each. */
  readonly loadedKeys: number | undefined;
  /** The built checkout measured as Kvorum, in the groups that can measure another. Default: this one. */
  readonly checkout: string | undefined;
  /** The systems of steady, aged, breadth and layers. Empty means the usual ones. */
  readonly systems: readonly string[];
  /** A fresh directory for data, on the disk that every peer uses; removed at the end. */
  readonly directory: string;
  /** Prints an informational line, such as the reason for a skip. */
  log(line: string): void;
}

export type BenchRun = (emit: Emit, options: BenchOptions) => Promise<void>;
