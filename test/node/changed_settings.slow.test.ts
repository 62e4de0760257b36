/**
 * Restarts one server with other values of every setting, and compares its data with a model.
 *
 * Numbers and choices take their values from the schema. A new text setting fails the test until it has a
 * row in `VALUES` or `FIXED`.
 */

import { createPublicKey, generateKeyPairSync, X509Certificate } from 'node:crypto';
import { writeFileSync } from 'node:fs';
import * as assert from 'uvu/assert';
import { type KnownSetting, knownSettings } from '../../src/cli/config/known_settings.ts';
import { createStore } from '../../src/client/store.ts';
import type { Store } from '../../src/client/types/store_types.ts';
import { EmbeddedChannel } from '../../src/embedded/embedded_channel.ts';
import { silentLogger } from '../../src/foundation/observability/logger.ts';
import { realPorts } from '../../src/foundation/real_ports.ts';
import { parseConfig } from '../../src/foundation/settings/config.ts';
import { startServer } from '../../src/server/start_server.ts';
import { firstSeed, scaledBudget } from '../support/budget.ts';
import { text } from '../support/bytes.ts';
import { testCertificates } from '../support/certificates.ts';
import { failureIfAny, failureIfAnySync } from '../support/outcomes.ts';
import { temporaryDirectory } from '../support/processes.ts';
import { seeded } from '../support/seeded.ts';
import { test } from '../support/suite.ts';

const KIB = 1024;
const MIB = 1024 * KIB;
const KEYS = 300;
const WRITES_PER_START = 250;
const SLOW = { timeoutMs: 60_000 };
const LIMIT_CODES = ['KEY_TOO_LARGE', 'VALUE_TOO_LARGE', 'REQUEST_TOO_LARGE'];

const root = temporaryDirectory();
const certificates = await testCertificates();
test.after(() => certificates.remove());
const { ca, node, server, revocationList } = certificates;
writeFileSync(
  `${root}/keys.json`,
  JSON.stringify({ keys: [createPublicKey(node.keyPem).export({ format: 'jwk' })] }),
);
writeFileSync(
  `${root}/audit.key`,
  generateKeyPairSync('ed25519').privateKey.export({ format: 'pem', type: 'pkcs8' }),
  { mode: 0o600 },
);

type Value = string | number | boolean | undefined;

/** Values of text settings, and of numbers whose extremes would make the test slow or the server useless. */
const VALUES: Readonly<Record<string, readonly Value[]>> = {
  'limits.maxKeyBytes': [4, 16, 64 * KIB],
  'limits.maxValueBytes': [30 * KIB, 8 * MIB],
  'limits.maxCommandBytes': [128 * KIB, 64 * MIB],
  'storage.memtableSizeBytes': [MIB, MIB, 4 * MIB],
  'storage.preallocateBytes': [4 * KIB, 8 * MIB],
  'storage.compression': ['lz4', 'none'],
  'raft.tickMs': [5, 200],
  'raft.heartbeatTicks': [1, 5],
  'membership.bootstrapWithMajority': [false, true],
  'probes.drainMs': [0, 20],
  'server.maxFrameBytes': [256 * KIB, 128 * MIB],
  'server.clientListen': ['127.0.0.1:0', 'localhost:0'],
  'server.peerListen': ['127.0.0.1:0', 'localhost:0'],
  'server.etcdListen': ['none', '127.0.0.1:0'],
  'server.clientAdvertise': [undefined, '127.0.0.1:1'],
  'server.peerAdvertise': [undefined, '127.0.0.1:2'],
  'server.allowedOrigins': ['', '*'],
  'server.allowedHosts': ['', '*'],
  'server.etcdVersion': ['3.5.24', '3.6.0'],
  'probes.listen': ['none', '127.0.0.1:0'],
  'node.requestTimeoutMs': [30_000, 600_000],
  'tls.certFile': [undefined, server.certificate],
  'tls.keyFile': [undefined, server.key],
  'tls.trustedCaFile': [undefined, ca.certificate],
  'tls.crlFile': [undefined, revocationList],
  'tls.clientCertAuth': [undefined, 'optional'],
  'tls.mode': [undefined, 'both'],
  'peerTls.certFile': [undefined, node.certificate],
  'peerTls.keyFile': [undefined, node.key],
  'peerTls.trustedCaFile': [undefined, ca.certificate],
  'peerTls.crlFile': [undefined, revocationList],
  'peerTls.cluster': ['other', 'main'],
  'peerTls.allowedCn': [undefined, commonNameOf(node.certificatePem)],
  'peerTls.allowedHostname': [undefined, 'localhost'],
  'peerTls.mode': [undefined, 'require'],
  'auth.token': ['simple', `jwt,pub-key=${node.certificate},priv-key=${node.key},sign-method=ES256`],
  'auth.acceptSimpleTokens': ['no', 'yes'],
  'auth.checkLeaseRights': ['all', 'no'],
  'auth.jwks': [undefined, `${root}/keys.json`],
  'auth.issuer': [undefined, 'issuer'],
  'auth.audience': [undefined, 'kvorum'],
  'auth.algorithms': [undefined, 'ES256'],
  'auth.userClaim': [undefined, 'email'],
  'auth.userPrefix': [undefined, 'sso:'],
  'auth.rolesClaim': [undefined, 'groups'],
  'audit.directory': [`${root}/audit-1`, `${root}/audit-2`],
  'audit.signKeyFile': [undefined, `${root}/audit.key`],
};
/** Sections whose settings are only valid together: all take their first value, or all their last. */
const LINKED_SECTIONS = ['tls', 'peerTls', 'auth'];

/** Settings and sections that do not change here, and why. */
const FIXED: Readonly<Record<string, string>> = {
  'storage.tree': 'a directory keeps its tree, and a start with the other is refused',
  nats: 'they need a NATS server, and nothing stored depends on them',
};

function commonNameOf(certificatePem: string): string {
  return new X509Certificate(certificatePem).subject.replace('CN=', '');
}

const fullName = ({ section, name }: KnownSetting): string => `${section}.${name}`;
const CHANGING = knownSettings().filter((one) => (FIXED[fullName(one)] ?? FIXED[one.section]) === undefined);

function valuesOf(setting: KnownSetting): readonly Value[] {
  const { isNumber, min, defaultValue, max, enumValues } = setting;
  return VALUES[fullName(setting)] ?? enumValues ?? (isNumber ? [min, defaultValue, max] : []);
}

/** The first start takes the first value of every setting, the second the last, and the others any. */
function drawSettings(start: number, random: () => number): object {
  for (let attempt = 0; attempt < 1_000; attempt++) {
    const settings: Record<string, Record<string, Value>> = {};
    const linked = new Map(LINKED_SECTIONS.map((section) => [section, random()]));
    for (const setting of CHANGING) {
      const values = valuesOf(setting);
      const share = [0, 0.999][start] ?? linked.get(setting.section) ?? random();
      const value = values[Math.floor(share * values.length)];
      settings[setting.section] = {
        ...settings[setting.section],
        ...(value !== undefined && { [setting.name]: value }),
      };
    }
    const failure = failureIfAnySync(() => parseConfig(settings));
    if (failure === undefined) return settings;
    if (start < 2) throw failure;
  }
  throw new Error('no valid settings were drawn');
}

async function writeRandomly(store: Store, model: Map<string, string>, random: () => number): Promise<void> {
  const keyOf = (number: number): string => `k${String(number).padStart(3, '0')}`;
  for (let i = 0; i < WRITES_PER_START; i++) {
    const [number, kind] = [Math.floor(random() * KEYS), random()];
    const [key, end] = [keyOf(number), keyOf(number + 4)];
    // Compresses to about a hundredth.
    const value = `${random()} `.repeat(1 + Math.floor(random() * 2_000));
    const failure = await failureIfAny(
      kind < 0.95 ? store.put(key, value, SLOW) : store.deleteRange({ start: key, end, ...SLOW }),
    );
    if (failure !== undefined)
      assert.ok(LIMIT_CODES.includes(failure.code), `${failure.code}: ${failure.message}`);
    else if (kind < 0.95) model.set(key, value);
    else for (const one of model.keys()) if (one >= key && one < end) model.delete(one);
  }
}

async function assertMatches(store: Store, model: ReadonlyMap<string, string>, where: string): Promise<void> {
  let count = 0;
  for await (const { key, value } of store.scan()) {
    assert.ok(model.get(text(key)) === text(value), `${where}: ${text(key)} differs`);
    count++;
  }
  assert.is(count, model.size, where);
}

test('the settings test has two values for every setting, or a reason to skip it', () => {
  const unchanged = CHANGING.filter((setting) => valuesOf(setting)[0] === valuesOf(setting).at(-1));
  assert.equal(unchanged.map(fullName), []);
  const names = knownSettings().flatMap((setting) => [setting.section, fullName(setting)]);
  assert.equal(
    Object.keys({ ...VALUES, ...FIXED }).filter((name) => !names.includes(name)),
    [],
  );
});

test('keeps the data and accepts writes when every setting changes between restarts', async () => {
  const random = seeded(firstSeed());
  const model = new Map<string, string>();
  for (let start = 0; start < scaledBudget(24); start++) {
    const settings = drawSettings(start, random);
    const where = `start ${start} with ${JSON.stringify(settings)}`;
    const started = await startServer({ path: `${root}/data`, config: settings, logger: silentLogger });
    const { limits } = parseConfig(settings);
    const channel = new EmbeddedChannel(started.service, () => started.stop());
    await using store = createStore({
      channel,
      limits,
      ports: realPorts(),
      maxSessionResults: limits.maxSessionResults,
    });
    await started.whenLed(SLOW.timeoutMs);
    await assertMatches(store, model, where);
    await writeRandomly(store, model, random);
    // Rewrites the tables of earlier starts. Every other start leaves its writes in the log instead.
    if (start % 2 === 1)
      await store.maintenance.compact((await store.put('k', '', SLOW)).revision, { physical: true, ...SLOW });
    if (start % 2 === 1) model.set('k', '');
    await assertMatches(store, model, where);
  }
});

test.run();
