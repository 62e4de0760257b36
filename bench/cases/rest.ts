/**
 * Benchmarks linearizable gets and fsynced puts over REST on one node, against a bare `node:http` server that
 * receives the same requests.
 */
import { randomBytes } from 'node:crypto';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { HttpClient } from '../harness/http_client.ts';
import { loadRound, makeKeys, makeValues, VALUE_BYTES } from '../harness/load.ts';
import { eventually, freePorts, startChild, stopChild } from '../harness/processes.ts';
import type { BenchOptions, Emit } from '../harness/result.ts';
import { warmUpTurns } from '../harness/warm_up.ts';
import { startKvorum } from '../peers/kvorum_cluster.ts';
import { type Turn, takeTurns } from './applications/turns.ts';
import { MANY_CALLERS } from './cluster.ts';

const KEYS = 10_000;
const START_TIMEOUT_MS = 10_000;
const ECHO = fileURLToPath(new URL('../peers/http_echo.js', import.meta.url));

export async function run(emit: Emit, options: BenchOptions): Promise<void> {
  const [port = 0] = await freePorts(1);
  const echo = startChild(process.execPath, [ECHO, String(port)], join(options.directory, 'echo.log'));
  const kvorum = await startKvorum(options, { count: 1 });
  const clients: { readonly peer: string; readonly client: HttpClient }[] = [];
  try {
    await eventually(START_TIMEOUT_MS, () => fetch(`http://127.0.0.1:${port}`));
    const [endpoint = ''] = kvorum.options.endpoints;
    const open = (at: number): HttpClient => new HttpClient(at, MANY_CALLERS);
    clients.push({ peer: 'kvorum', client: open(Number(endpoint.split(':')[1])) });
    clients.push({ peer: 'node:http', client: open(port) });
    const paths = makeKeys(KEYS).map((key) => `/v1/kv/${key}`);
    const values = makeValues(randomBytes);
    for (let from = 0; from < KEYS; from += MANY_CALLERS) {
      const batch = paths.slice(from, from + MANY_CALLERS);
      await Promise.all(batch.map((path) => clients[0]!.client.request('PUT', path, values[0])));
    }
    const put = (client: HttpClient, n: number) =>
      client.request('PUT', paths[n % KEYS]!, values[n % values.length]);
    const get = async (client: HttpClient, n: number): Promise<void> => {
      const value = await client.request('GET', paths[n % KEYS]!);
      if (value.length !== VALUE_BYTES) throw new Error('a key that was written is not read');
    };
    for (const [name, operation] of Object.entries({ get, put })) {
      const turns = clients.map(
        ({ peer, client }): Turn => [
          peer,
          () => loadRound(MANY_CALLERS, options.seconds, (n) => operation(client, n)),
        ],
      );
      await warmUpTurns('server', turns);
      await takeTurns(
        emit,
        options.rounds,
        `rest ${name} ${MANY_CALLERS}`,
        'one node, fsync, 1 KiB values',
        turns,
      );
    }
  } finally {
    for (const { client } of clients) client.close();
    await Promise.all([stopChild(echo), kvorum.stop()]);
  }
}
