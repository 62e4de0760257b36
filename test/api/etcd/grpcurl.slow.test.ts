/** Tests the manual's `grpcurl` line and `.proto` files against a real node. */
// needs: grpcurl

import { execFile } from 'node:child_process';
import { readdirSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import * as assert from 'uvu/assert';
import { PROTO_FOLDER } from '../../../scripts/reference/proto_files.ts';
import { type Server, silentLogger, startServer } from '../../../src/index.ts';
import { requireBinaries } from '../../support/binaries.ts';
import { temporaryDirectory } from '../../support/processes.ts';
import { test } from '../../support/suite.ts';
import { ROOT, textOf } from '../../system/docs/blocks.ts';

const binaries = requireBinaries(['grpcurl']);
const FOLDER = join(ROOT, PROTO_FOLDER);
const FROM_FILES = ['-import-path', FOLDER, ...readdirSync(FOLDER).flatMap((name) => ['-proto', name])];

if (binaries !== undefined) {
  let server: Server;
  test.before(async () => {
    const listen = { clientListen: '127.0.0.1:0', peerListen: '127.0.0.1:0' };
    server = await startServer({
      path: temporaryDirectory(),
      logger: silentLogger,
      config: { server: listen },
    });
    await server.whenLed(10_000);
  });
  test.after(() => server?.stop());

  const grpcurl = async (...args: string[]) => (await promisify(execFile)(binaries.grpcurl, args)).stdout;

  test("reads with the manual's line what a call from the .proto files has written", async () => {
    const put = JSON.stringify({ key: btoa('greeting'), value: btoa('hello') });
    await grpcurl(...FROM_FILES, '-plaintext', '-d', put, server.clientAddress, 'etcdserverpb.KV/Put');
    const line = /^grpcurl (.*)$/m.exec(textOf('docs/reference/etcd.md'))![1]!;
    const args = line.replace('127.0.0.1:7400', server.clientAddress).replaceAll("'", '').split(' ');
    assert.is(atob(JSON.parse(await grpcurl(...args)).kvs[0].value), 'hello');
  });

  test('has the same services and messages in the .proto files as in server reflection', async () => {
    const linesOf = (text: string) => text.trim().split('\n');
    const services = linesOf(await grpcurl('-plaintext', server.clientAddress, 'list'));
    const own = services.filter((name) => !name.startsWith('grpc.'));
    assert.equal(linesOf(await grpcurl(...FROM_FILES, 'list')), own);
    // These have oneofs, enumerations of their own, and types of other packages.
    const messages = ['Compare', 'RequestOp', 'WatchResponse'].map((name) => `etcdserverpb.${name}`);
    for (const name of [...own, ...messages, 'mvccpb.Event', 'authpb.Permission']) {
      const reflected = await grpcurl('-plaintext', server.clientAddress, 'describe', name);
      const printed = await grpcurl(...FROM_FILES, 'describe', name);
      assert.equal(linesOf(printed).filter(Boolean).sort(), linesOf(reflected).filter(Boolean).sort());
    }
  });
}

test.run();
