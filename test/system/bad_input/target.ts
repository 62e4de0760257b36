/**
 * The node under test for a suite of bad inputs: a dedicated `kvorum serve` process on loopback that holds a
 * few keys.
 *
 * Every suite ends with `checkUnharmed`, which verifies that:
 * - The same process still runs, and other clients can write and read.
 * - The stored data is unchanged.
 * - No connection or call has leaked.
 * - Memory has not grown by the sizes that the inputs declared.
 * - The log is short and contains no secrets, control characters or internal errors.
 */
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import { connect } from '../../../src/index.ts';
import { Scrape } from '../../server/scrape.ts';
import { temporaryDirectory } from '../../support/processes.ts';
import { skipUnlessLinux } from '../../support/skip.ts';
import { eventually } from '../../support/waiting.ts';
import { basic, logIn, sendHttp, type TlsClient } from './clients/http.ts';
import { LimitedNode, type NodeLimits, tcpSockets } from './limited_node.ts';

/** Marker contained in every test password, token and value that must not appear in logs or responses. */
export const SECRET = 'sesame7431';
export const ROOT = { user: 'root', password: `${SECRET}-root` } as const;

const MIB = 1024 * 1024;
/**
 * Allowed memory growth from requests, compiled code and garbage. Allocating for a frame, body or message
 * that is declared but never sent would exceed it.
 */
const MAX_GROWTH_BYTES = 160 * MIB;
/** Maximum log size, regardless of the number of inputs. */
const MAX_LOG_BYTES = 64 * 1024;
// biome-ignore lint/suspicious/noControlCharactersInRegex: they are what is looked for
const CONTROL_CHARACTERS = /[\u0000-\u0009\u000b-\u001f\u007f-\u009f\u2028\u2029]/;
/** The ESTABLISHED and CLOSE_WAIT states in /proc/net/tcp. */
const OPEN_TCP_STATES: ReadonlySet<string> = new Set(['01', '08']);
const IDLE_GAUGES = [
  'kvorum_answers_held_bytes',
  'kvorum_requests_held_bytes',
  'kvorum_reads_waiting_for_memory',
  'kvorum_watches',
];
const CANARY_ENTRIES: readonly (readonly [string, string])[] = [
  ['a', 'first'],
  ['witness/1', 'one'],
  ['witness/2', 'two'],
  ['z', 'last'],
];

export interface TargetOptions extends NodeLimits {
  readonly args?: readonly string[];
  /** Enables authentication with the user `ROOT`. */
  readonly rights?: boolean;
  /** Client TLS options, needed if the node's settings require TLS. */
  readonly tls?: TlsClient;
}

export class Target {
  readonly node: LimitedNode;
  /** HOST:PORT for all client protocols. */
  readonly clients: string;
  /** HOST:PORT for other nodes. */
  readonly peers: string;
  readonly cluster: bigint;
  readonly #tls: TlsClient | undefined;
  #authorization: Readonly<Record<string, string>> = {};
  #memoryBytes = 0;

  private constructor(
    node: LimitedNode,
    listening: Readonly<Record<string, string>>,
    tls: TlsClient | undefined,
  ) {
    this.node = node;
    this.clients = String(listening['clients']);
    this.peers = String(listening['peers']);
    this.cluster = BigInt(String(listening['cluster']));
    this.#tls = tls;
  }

  static async start({ args = [], rights = false, tls, ...limits }: TargetOptions = {}): Promise<Target> {
    const data = join(temporaryDirectory(), 'node');
    const listen = ['--listen', '127.0.0.1:0', '--peer-listen', '127.0.0.1:0', '--durability', 'os'];
    const node = new LimitedNode(['serve', '--data', data, ...listen, ...args], limits);
    const target = new Target(node, await node.listening(), tls);
    for (const [key, value] of CANARY_ENTRIES) await target.#put(key, value);
    if (rights) await target.#enableAuth();
    target.#memoryBytes = (await target.metrics()).get('process_resident_memory_bytes')!;
    return target;
  }

  /** Connects an ordinary client with root permissions. */
  connect(): ReturnType<typeof connect> {
    return connect({ endpoints: [this.clients], ...ROOT });
  }

  /**
   * Checks that the inputs did no damage, then stops the node. Call it after all rows of a suite have
   * finished.
   */
  async checkUnharmed({
    maxGrowthBytes = MAX_GROWTH_BYTES,
    maxLogBytes = MAX_LOG_BYTES,
  } = {}): Promise<void> {
    const found: readonly Readonly<Record<string, string>>[] = JSON.parse(await this.#get('kv')).entries;
    assert.equal(
      found.map(({ key, value }) => [key, value]),
      CANARY_ENTRIES,
      'the store holds what it held before',
    );
    await this.#put('after', 'all');
    assert.is(await this.#get('kv/after'), 'all', 'others write and read');
    const metrics = await eventually('no call and no connection is left over', async () => {
      const all = await this.metrics();
      const running = [...all].filter(
        ([name, count]) => name.startsWith('kvorum_calls_running') && count > 0,
      );
      assert.equal(running, []);
      for (const name of IDLE_GAUGES) assert.is(all.get(name), 0, name);
      assert.is(this.#connections(), 0, 'connections');
      return all;
    });
    const grownBytes = metrics.get('process_resident_memory_bytes')! - this.#memoryBytes;
    assert.ok(grownBytes < maxGrowthBytes, `memory has grown by ${Math.round(grownBytes / MIB)} MiB`);
    const { status, stderr } = await this.node.stop();
    assert.is(status, 0, stderr);
    checkLog(stderr, maxLogBytes);
  }

  /** Deletes the keys from `key` up to `end`, without a write session: a user may have opened all of them. */
  async deleteRange(key: string, end: string): Promise<void> {
    const token = await logIn(this.clients, ROOT);
    const body = JSON.stringify({ key: btoa(key), range_end: btoa(end) });
    const sent = { method: 'POST', body, headers: { authorization: token } };
    const { status, text } = await sendHttp(this.clients, '/v3/kv/deleterange', sent);
    assert.is(status, 200, text);
  }

  /** Counts the reads and writes that have succeeded. */
  async succeededCalls(): Promise<number> {
    const { metrics } = JSON.parse(await this.#get('status'));
    return metrics['activity{kind="reads"}'] + metrics['activity{kind="writes"}'];
  }

  async metrics(): Promise<ReadonlyMap<string, number>> {
    const sent = { headers: this.#authorization, tls: this.#tls };
    return new Scrape((await sendHttp(this.clients, '/metrics', sent)).text).values;
  }

  async #enableAuth(): Promise<void> {
    const { user, password } = ROOT;
    const store = await connect({ endpoints: [this.clients] });
    await store.auth.addUser(user, password);
    await store.auth.grantRole(user, 'root');
    await store.auth.enable();
    await store.close();
    this.#authorization = { authorization: basic(`${user}:${password}`) };
  }

  async #put(key: string, body: string): Promise<void> {
    const sent = { method: 'PUT', body, headers: this.#authorization, tls: this.#tls };
    const { status, text } = await sendHttp(this.clients, `/v1/kv/${key}`, sent);
    assert.is(status, 200, text);
  }

  async #get(path: string): Promise<string> {
    const sent = { headers: this.#authorization, tls: this.#tls };
    const { status, text } = await sendHttp(this.clients, `/v1/${path}`, sent);
    assert.is(status, 200, text);
    return text;
  }

  /** Counts the node's inbound connections. Skips and returns 0 on platforms other than Linux. */
  #connections(): number {
    if (skipUnlessLinux('/proc')) return 0;
    const ports = [this.clients, this.peers].map((address) => Number(address.split(':')[1]));
    return tcpSockets().filter(({ local, state }) => ports.includes(local) && OPEN_TCP_STATES.has(state))
      .length;
  }
}

function checkLog(log: string, maxLogBytes: number): void {
  const unprintable = log.split('\n').find((line) => CONTROL_CHARACTERS.test(line));
  assert.is(unprintable, undefined, `raw control characters in the log: ${JSON.stringify(unprintable)}`);
  assert.not.match(log, new RegExp(SECRET, 'i'), 'a secret in the log');
  const failures = log.split('\n').filter((line) => /"level":"(error|fatal)"|"stack"/.test(line));
  assert.is(failures.slice(0, 5).join('\n'), '', 'the node met a failure of its own');
  assert.ok(log.length < maxLogBytes, `bad inputs made ${log.length} bytes of log: ${log.slice(0, 2_000)}`);
}
