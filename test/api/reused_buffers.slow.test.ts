/**
 * Tests against a model that no reused buffer changes a value: that of a large response, of a socket's reads,
 * or of the record cache. Some clients read slowly, so their responses wait while others are written.
 */
import { createHash } from 'node:crypto';
import * as assert from 'uvu/assert';
import type { Store } from '../../src/client/types/store_types.ts';
import { connect } from '../../src/index.ts';
import { firstSeed } from '../support/budget.ts';
import { testCertificates } from '../support/certificates.ts';
import { freePorts } from '../support/free_ports.ts';
import { SeededRandom } from '../support/random.ts';
import { test } from '../support/suite.ts';
import { TcpProxy } from '../support/tcp_proxy.ts';
import { turns } from '../support/waiting.ts';
import { startTestServer } from './conformance/one_server.ts';

const KIB = 1024;
const SIZES = [0, 100, 3 * KIB, 60 * KIB, 70 * KIB, 250 * KIB, 300 * KIB, 1_100 * KIB];
const certificates = await testCertificates();
test.after(() => certificates.remove());

const digestOf = (bytes: Uint8Array | undefined): string =>
  bytes === undefined ? 'none' : `${bytes.length} ${createHash('sha1').update(bytes).digest('hex')}`;

/** Writes and reads keys of its own, and checks the values at the end, when every buffer was reused. */
async function exercise(store: Store, random: SeededRandom): Promise<void> {
  const keys = ['a', 'b', 'c', 'd', 'e'];
  const model = new Map<string, string>();
  const reads: [Uint8Array | undefined, string][] = [];
  const note = (key: string, value: Uint8Array | undefined) => reads.push([value, model.get(key) ?? 'none']);
  for (let round = 0; round < 12; round++) {
    await Promise.all(
      keys
        .filter(() => random.chance(0.4))
        .map((key) => {
          const value = Buffer.alloc(random.pick(SIZES) + random.below(99), `${random.next()}`);
          model.set(key, digestOf(value));
          return store.put(key, value);
        }),
    );
    await Promise.all([
      ...keys.map(async (key) => note(key, await store.get(key))),
      store.getMany(keys).then((values) => values.map((value, at) => note(keys[at]!, value))),
      store
        .range({ gte: 'c' })
        .then(({ entries }) => entries.map(({ key, value }) => note(String(key), value))),
    ]);
  }
  for (const [value, wanted] of reads) assert.is(digestOf(value), wanted);
}

for (const [hasTls, compression] of [
  [false, 'lz4'],
  [true, 'none'],
] as const)
  test(`keeps every value whole beside slow readers, ${hasTls ? 'with TLS' : 'with compression'}`, async () => {
    const { ca, server } = certificates;
    const clientListen = `127.0.0.1:${(await freePorts(1))[0]}`;
    const random = new SeededRandom(firstSeed());
    const proxy: TcpProxy = await TcpProxy.start(clientListen, {
      relay(client, dial) {
        const target = dial();
        const isSlow = proxy.accepted % 2 === 0;
        client.pipe(target);
        target.on('end', () => client.end());
        target.on('data', (chunk) => {
          client.write(chunk);
          proxy.bytesForwarded += chunk.length;
          if (!isSlow) return;
          target.pause();
          void turns(random.below(40)).then(() => target.resume());
        });
      },
    });
    const node = await startTestServer({
      server: { clientListen, clientAdvertise: proxy.address },
      storage: { compression, memtableSizeBytes: 2_048 * KIB },
      ...(hasTls && { tls: { certFile: server.certificate, keyFile: server.key } }),
    });
    const tls = hasTls ? { caFile: ca.certificate } : undefined;
    try {
      await Promise.all(
        [0, 1, 2, 3].map(async (at) => {
          await using store = await connect({
            endpoints: [proxy.address],
            tls,

            timeoutMs: 60_000,
          });
          await exercise(store.withPrefix(`${at}/`), new SeededRandom(firstSeed() + at));
        }),
      );
      assert.ok(proxy.bytesForwarded > 10_000 * KIB);
    } finally {
      await proxy.close();
      await node.stop();
    }
  });

test.run();
