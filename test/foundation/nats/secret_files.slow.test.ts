/** A bus logs in again with the secret that its file holds now. */
// needs: nats-server
import { rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { nkeys } from '@nats-io/transport-node';
import * as assert from 'uvu/assert';
import { NatsBus } from '../../../src/foundation/nats/nats_bus.ts';
import { realPorts } from '../../../src/foundation/real_ports.ts';
import { requireBinaries } from '../../support/binaries.ts';
import { NatsServer } from '../../support/nats_server.ts';
import { test } from '../../support/suite.ts';
import { until } from '../../support/waiting.ts';

const binaries = requireBinaries(['nats-server']);

type KeyPair = ReturnType<typeof nkeys.createUser>;
const seedOf = (keys: KeyPair): string => Buffer.from(keys.getSeed()).toString();

function natsJwt(subject: KeyPair, issuer: KeyPair, nats: object): string {
  const claims = { sub: subject.getPublicKey(), iss: issuer.getPublicKey(), nats: { version: 2, ...nats } };
  const signed = [{ typ: 'JWT', alg: 'ed25519-nkey' }, claims]
    .map((part) => Buffer.from(JSON.stringify(part)).toString('base64url'))
    .join('.');
  return `${signed}.${Buffer.from(issuer.sign(Buffer.from(signed))).toString('base64url')}`;
}

/** For each option, makes the content of its file and a server configuration that accepts only that. */
const SECRETS: Readonly<Record<string, (word: string) => readonly [string, string]>> = {
  passwordFile: (word) => [word, `authorization { user: node, password: ${word} }`],
  tokenFile: (word) => [word, `authorization { token: ${word} }`],
  nkeyFile() {
    const user = nkeys.createUser();
    return [seedOf(user), `authorization { users = [{ nkey: ${user.getPublicKey()} }] }`];
  },
  credentialsFile() {
    const [operator, account, user] = [nkeys.createOperator(), nkeys.createAccount(), nkeys.createUser()];
    const limits = { subs: -1, data: -1, payload: -1 };
    const block = (name: string, text: string): string =>
      `-----BEGIN ${name}-----\n${text}\n------END ${name}------\n`;
    const accountJwt = natsJwt(account, operator, { type: 'account', limits: { ...limits, conn: -1 } });
    return [
      block('NATS USER JWT', natsJwt(user, account, { type: 'user', ...limits })) +
        block('USER NKEY SEED', seedOf(user)),
      `operator: ${natsJwt(operator, operator, { type: 'operator' })}
       resolver: MEMORY
       resolver_preload { ${account.getPublicKey()}: ${accountJwt} }`,
    ];
  },
};

if (binaries !== undefined)
  for (const [option, secretOf] of Object.entries(SECRETS))
    test(`rereads ${option} when reconnecting to NATS, even after the file was missing`, async () => {
      const [first, config] = secretOf('first');
      const server = await NatsServer.start(binaries['nats-server'], config);
      const file = join(server.folder, 'secret');
      writeFileSync(file, first);
      const user = option === 'passwordFile' ? 'node' : undefined;
      const bus = new NatsBus({
        servers: [server.address],
        name: 'test',
        ports: realPorts(),
        user,
        [option]: file,
      });
      let received = 0;
      bus.subscribe('subject', () => void received++);
      try {
        await until(() => bus.connected, 'the first login');
        for (const word of ['second', 'third']) {
          const [secret, nextConfig] = secretOf(word);
          if (word === 'second') writeFileSync(file, secret);
          else rmSync(file);
          await server.kill();
          await until(() => !bus.connected, 'the disconnect');
          await server.start(nextConfig);
          if (word === 'third') await until(() => /can't be read/.test(bus.problem ?? ''), 'the report');
          writeFileSync(file, secret);
          await until(() => bus.connected, `the ${word} login`);
        }
        bus.publish('subject', new Uint8Array(0));
        await bus.flush();
        assert.is(received, 1);
      } finally {
        await bus.close();
        await server.stop();
      }
    });

test.run();
