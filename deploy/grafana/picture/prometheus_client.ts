/** A client for the Prometheus HTTP query API. */

export type Labels = Readonly<Record<string, string>>;

export interface Sample {
  readonly labels: Labels;
  readonly value: number;
}

/** A Unix timestamp in seconds, and a value that may be NaN. */
export type Point = readonly [timeSeconds: number, value: number];

export interface Series {
  readonly labels: Labels;
  readonly points: readonly Point[];
}

export interface Range {
  readonly startSeconds: number;
  readonly endSeconds: number;
  readonly stepSeconds: number;
}

type ApiResponse<Data> =
  | { readonly status: 'success'; readonly data: Data }
  | { readonly status: 'error'; readonly error: string };

interface Result<Entry> {
  readonly result: readonly (Entry & { readonly metric: Labels })[];
}

export class PrometheusClient {
  readonly #address: string;

  /** @param address `http://HOST:PORT` */
  constructor(address: string) {
    this.#address = address;
  }

  /** Runs an instant query at the current time. */
  async query(expr: string): Promise<Sample[]> {
    const { result } = await this.get<Result<{ value: [number, string] }>>('query', { query: expr });
    return result.map(({ metric, value }) => ({ labels: metric, value: Number(value[1]) }));
  }

  async queryRange(expr: string, range: Range): Promise<Series[]> {
    const { result } = await this.get<Result<{ values: [number, string][] }>>('query_range', {
      query: expr,
      start: String(range.startSeconds),
      end: String(range.endSeconds),
      step: String(range.stepSeconds),
    });
    return result.map(({ metric, values }) => ({
      labels: metric,
      points: values.map(([time, value]) => [time, Number(value)] as const),
    }));
  }

  /** @throws Error with Prometheus's error message if the request fails */
  async get<Data>(path: string, parameters: Readonly<Record<string, string>> = {}): Promise<Data> {
    const url = `${this.#address}/api/v1/${path}?${new URLSearchParams(parameters)}`;
    const response = (await (await fetch(url)).json()) as ApiResponse<Data>;
    if (response.status === 'success') return response.data;
    throw new Error(`Prometheus does not answer ${parameters['query'] ?? path}: ${response.error}`);
  }
}
