/**
 * The node that an area of bad inputs is sent to: a `kvorum serve` of its own on loopback, with a few keys in it.
 *
 * `checkUnharmed` is what every area ends with: the process is the same, others write and read, the store holds what it held before, no connection and no call is left over, memory has
 * not grown by what the inputs announced, and the log is short, without secrets, control characters or failures of the node's own.
 */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import { connect } from '../../src/index.ts';
import { Command, temporaryDirectory } from '../end_to_end/processes.ts';
import { eventually } from '../waiting.ts';
import { ask, type TlsClient } from './whole_request.ts';

/** Every password, token and value of these tests that must stay out of logs and answers has this text in it. */
export const SECRET = 'sesame7431';
export const ROOT = { user: 'root', password: `${SECRET}-root` } as const;

const MIB = 1024 * 1024;
/** What requests, compiled code and garbage may add. A frame, a body or a message that is announced and never comes would take more. */
const MAX_GROWTH_BYTES = 160 * MIB;
/** However many inputs there are. */
const MAX_LOG_BYTES = 64 * 1024;
// biome-ignore lint/suspicious/noControlCharactersInRegex: they are what is looked for
const CONTROL_CHARACTERS = /[\u0000-\u0009\u000b-\u001f\u007f-\u009f\u2028\u2029]/;
/** Of the system's list: the connection stands, or the other side alone has ended it. */
const HELD_STATES: ReadonlySet<string> = new Set(['01', '08']);
const WITNESSES: readonly (readonly [string, string])[] = [
  ['a', 'first'],
  ['witness/1', 'one'],
  ['witness/2', 'two'],
  ['z', 'last'],
];

export interface TargetOptions {
  readonly args?: readonly string[];
  readonly env?: NodeJS.ProcessEnv;
  /** Enforces rights, with the user ROOT. */
  readonly rights?: boolean;
  /** What a client needs to be served, where the settings ask for TLS. */
  readonly tls?: TlsClient;
}

export class Target {
  readonly command: Command;
  /** HOST:PORT for clients of every kind. */
  readonly clients: string;
  /** HOST:PORT for other nodes. */
  readonly peers: string;
  readonly cluster: bigint;
  readonly #tls: TlsClient | undefined;
  #authorization: Readonly<Record<string, string>> = {};
  #memoryBytes = 0;

  private constructor(
    command: Command,
    listening: Readonly<Record<string, string>>,
    tls: TlsClient | undefined,
  ) {
    this.command = command;
    this.clients = String(listening['clients']);
    this.peers = String(listening['peers']);
    this.cluster = BigInt(String(listening['cluster']));
    this.#tls = tls;
  }

  static async start({ args = [], env = {}, rights = false, tls }: TargetOptions = {}): Promise<Target> {
    const data = join(temporaryDirectory(), 'node');
    const listen = ['--listen', '127.0.0.1:0', '--peer-listen', '127.0.0.1:0', '--durability', 'os'];
    const command = new Command(['serve', '--data', data, ...listen, ...args], { env });
    const target = new Target(command, JSON.parse(await command.line(/"event":"listening"/)), tls);
    for (const [key, value] of WITNESSES) await target.#put(key, value);
    if (rights) await target.#enforceRights();
    target.#memoryBytes = (await target.#metrics()).get('kvorum_resident_memory_bytes') ?? 0;
    return target;
  }

  /** A client as any program has it, which may do everything. */
  connect(): ReturnType<typeof connect> {
    return connect({ endpoints: [this.clients], ...ROOT });
  }

  /** To be called once all rows of an area have their answers. Stops the node. */
  async checkUnharmed(): Promise<void> {
    const found: readonly Readonly<Record<string, string>>[] = JSON.parse(await this.#get('kv')).entries;
    assert.equal(
      found.map(({ key, value }) => [key, value]),
      WITNESSES,
      'the store holds what it held before',
    );
    await this.#put('after', 'all');
    assert.is(await this.#get('kv/after'), 'all', 'others write and read');
    const metrics = await eventually('no call and no connection is left over', async () => {
      const all = await this.#metrics();
      const running = [...all].filter(
        ([name, count]) => name.startsWith('kvorum_calls_running') && count > 0,
      );
      assert.equal(running, []);
      assert.is(all.get('kvorum_answers_held_bytes'), 0, 'bytes of answers that are held');
      assert.is(this.#connections(), 0, 'connections');
      return all;
    });
    const grownBytes = (metrics.get('kvorum_resident_memory_bytes') ?? 0) - this.#memoryBytes;
    assert.ok(grownBytes < MAX_GROWTH_BYTES, `memory has grown by ${Math.round(grownBytes / MIB)} MiB`);
    const { status, stderr } = await this.command.stop();
    assert.is(status, 0, stderr);
    checkLog(stderr);
  }

  async #enforceRights(): Promise<void> {
    const { user, password } = ROOT;
    const store = await connect({ endpoints: [this.clients] });
    await store.auth.addUser(user, password);
    await store.auth.grantRole(user, 'root');
    await store.auth.enable();
    await store.close();
    const pair = Buffer.from(`${user}:${password}`).toString('base64');
    this.#authorization = { authorization: `Basic ${pair}` };
  }

  async #put(key: string, body: string): Promise<void> {
    const sent = { method: 'PUT', body, headers: this.#authorization, tls: this.#tls };
    const { status, text } = await ask(this.clients, `/v1/kv/${key}`, sent);
    assert.is(status, 200, text);
  }

  async #get(path: string): Promise<string> {
    const sent = { headers: this.#authorization, tls: this.#tls };
    const { status, text } = await ask(this.clients, `/v1/${path}`, sent);
    assert.is(status, 200, text);
    return text;
  }

  async #metrics(): Promise<Map<string, number>> {
    const { text } = await ask(this.clients, '/metrics', { headers: this.#authorization, tls: this.#tls });
    const lines = text.split('\n').filter((line) => line !== '' && !line.startsWith('#'));
    return new Map(lines.map((line) => [line.replace(/ \S+$/, ''), Number(/\S+$/.exec(line)?.[0])]));
  }

  /** Connections that others have made to this node, where the system tells; 0 elsewhere. */
  #connections(): number {
    if (process.platform !== 'linux') return 0;
    const ports = [this.clients, this.peers].map((address) => Number(address.split(':')[1]));
    const rows = readFileSync('/proc/net/tcp', 'latin1').split('\n').slice(1);
    return rows.filter((row) => {
      const [, local = '', , state = ''] = row.trim().split(/\s+/);
      return ports.includes(Number.parseInt(local.slice(-4), 16)) && HELD_STATES.has(state);
    }).length;
  }
}

function checkLog(log: string): void {
  assert.not.match(log, CONTROL_CHARACTERS, 'raw control characters in the log');
  assert.not.match(log, new RegExp(SECRET, 'i'), 'a secret in the log');
  assert.not.match(log, /"level":"(error|fatal)"|"stack"/, 'the node met a failure of its own');
  assert.ok(log.length < MAX_LOG_BYTES, `bad inputs made ${log.length} bytes of log: ${log.slice(0, 2_000)}`);
}
