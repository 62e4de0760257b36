/** Imports the files that other tools write with their default settings. */
// needs: etcd, etcdctl, pg_ctlcluster, sqlite3, python3-pandas, Rscript, consul, mongod, mongoexport
import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { closeSync, openSync, readFileSync } from 'node:fs';
import { type AddressInfo, createServer } from 'node:net';
import * as assert from 'uvu/assert';
import type { FileOptions } from '../../src/transfer/files/file_source.ts';
import { startEtcd } from '../api/etcd/differential/servers.ts';
import { ownedDirectory, ownerOf, postgresBinDirectory } from '../api/etcd/other_clients/patroni.ts';
import { requireBinaries } from '../support/binaries.ts';
import { freePorts } from '../support/free_ports.ts';
import { rejects } from '../support/outcomes.ts';
import { killAll, killOnExit, temporaryDirectory } from '../support/processes.ts';
import { test } from '../support/suite.ts';
import { until } from '../support/waiting.ts';
import { pairsOf, sourceOf } from './file_records.ts';

test.after(() => killAll());

const NOTES = { keyColumn: 'id', valueColumn: 'note' };
const PAIRS = [
  ['a', '15" monitor'],
  ['b', 'say "hi", C:\\new'],
];
const read = (file: Buffer, options: FileOptions = NOTES): Promise<string[][]> =>
  pairsOf(sourceOf(file, options));

test("reads etcdctl's JSON without the keys of leases, and refuses a part of it", async () => {
  const programs = requireBinaries(['etcd', 'etcdctl']);
  if (programs === undefined) return;
  const etcd = await startEtcd(programs.etcd, 128);
  const etcdctl = (...args: string[]): Buffer =>
    execFileSync(programs.etcdctl, ['--endpoints', etcd.url, ...args]);
  for (const pair of PAIRS) etcdctl('put', ...pair);
  etcdctl('put', 'lock', 'x', '--lease', String(etcdctl('lease', 'grant', '600')).split(' ')[1]!);
  const source = sourceOf(etcdctl('get', '', '--prefix', '-w', 'json'));
  assert.equal([await pairsOf(source), source.leftOut()], [PAIRS, { 'keys with a lease': 1 }]);
  assert.equal(await read(etcdctl('get', 'none', '-w', 'json'), {}), []);
  await rejects(read(etcdctl('get', '', '--prefix', '--limit', '1', '-w', 'json'), {}), 'INVALID_ARGUMENT');
  await etcd.stop();
});

test("reads the text and the CSV of PostgreSQL's COPY", async () => {
  if (requireBinaries(['pg_ctlcluster']) === undefined) return;
  const home = ownedDirectory();
  const run = (program: string, args: string[], input = ''): unknown =>
    execFileSync(`${postgresBinDirectory()}/${program}`, args, {
      ...ownerOf(),
      cwd: home,
      input,
      stdio: 'pipe',
    });
  run('initdb', ['--no-sync', '--encoding', 'UTF8', '--locale', 'C', 'data']);
  const rows = String.raw`select * from (values ('a', E'"one"\ttwo\nC:\\new'), ('b', null)) as t (id, note)`;
  const copies = ['text', 'csv'].map(
    (format) => `copy (${rows}) to '${home}/${format}' (format ${format}, header)\n`,
  );
  run('postgres', ['--single', '-D', 'data', 'postgres'], copies.join(''));
  const [text, first] = [readFileSync(`${home}/text`), ['a', '"one"\ttwo\nC:\\new']];
  assert.equal(await read(text, { ...NOTES, format: 'postgres' }), [first]);
  assert.is((await read(text, { keyColumn: 'id', format: 'postgres' }))[1]![1], '{"id":"b","note":null}');
  assert.equal(await read(readFileSync(`${home}/csv`)), [first, ['b', '']]);
});

test('reads the tables of sqlite3, pandas and R', async () => {
  const programs = requireBinaries(['sqlite3', 'python3-pandas', 'Rscript']);
  if (programs === undefined) return;
  const [ids, notes] = [0, 1].map((at) => PAIRS.map((pair) => JSON.stringify(pair[at])).join());
  const query = PAIRS.map(([id, note]) => `select '${id}' as id, '${note}' as note`).join(' union all ');
  for (const [program, ...args] of [
    [programs.sqlite3, '-header', ':memory:', query],
    [programs.sqlite3, '-header', '-csv', ':memory:', query],
    [
      '/usr/bin/python3',
      '-c',
      `import pandas; print(pandas.DataFrame({'id': [${ids}], 'note': [${notes}]}).to_csv())`,
    ],
    [programs.Rscript, '-'],
  ]) {
    const input = `write.csv(data.frame(id = c(${ids}), note = c(${notes})))`;
    assert.equal(
      await read(execFileSync(program!, args, program === programs.Rscript ? { input } : {})),
      PAIRS,
      program,
    );
  }
});

/** Starts a server, and waits until it has printed a text. */
async function start(program: string, args: string[], ready: RegExp): Promise<void> {
  // Nobody reads a pipe during `execFileSync`, so the server would block on its log and never answer.
  const log = `${temporaryDirectory()}/log`;
  const fd = openSync(log, 'w');
  killOnExit(spawn(program, args, { stdio: ['ignore', fd, 'ignore'] }).pid!);
  closeSync(fd);
  await until(() => ready.test(readFileSync(log, 'utf8')), `${program} starts`, 60_000);
}

test("reads Consul's export, and the answer of its API", async () => {
  const consul = requireBinaries(['consul'])?.consul;
  if (consul === undefined) return;
  const [http, server] = await freePorts(2);
  // Its gossip needs a port whose UDP twin is not reserved.
  const probe = createServer().listen(0, '127.0.0.1');
  await once(probe, 'listening');
  const lan = (probe.address() as AddressInfo).port;
  await once(probe.close(), 'close');
  const ports = `ports { http = ${http}, server = ${server}, serf_lan = ${lan}, serf_wan = -1, dns = -1, grpc = -1 }`;
  await start(
    consul,
    ['agent', '-dev', '-hcl', ports, '-hcl', 'disable_update_check = true'],
    /New leader elected/,
  );
  const kv = (verb: string, ...args: string[]): Buffer =>
    execFileSync(consul, ['kv', verb, `-http-addr=127.0.0.1:${http}`, ...args]);
  for (const pair of PAIRS) kv('put', ...pair);
  const answer = await fetch(`http://127.0.0.1:${http}/v1/kv/?recurse`);
  for (const file of [kv('export'), Buffer.from(await answer.arrayBuffer())])
    assert.equal(await read(file, {}), PAIRS);
});

test("reads mongoexport's lines by their ids", async () => {
  const programs = requireBinaries(['mongod', 'mongoexport']);
  if (programs === undefined) return;
  const port = `${(await freePorts(1))[0]}`;
  const own = ['--bind_ip', '127.0.0.1', '--port', port, '--nounixsocket', '--dbpath', temporaryDirectory()];
  await start(programs.mongod, own, /waiting for connections/i);
  const place = ['--quiet', '--host', '127.0.0.1', '--port', port, '--db', 'shop', '--collection', 'notes'];
  execFileSync(programs.mongoexport.replace(/export$/, 'import'), place, { input: '{"note":"one"}' });
  const file = execFileSync(programs.mongoexport, place);
  assert.match((await rejects(read(file, {}), 'INVALID_ARGUMENT')).message, '--key-column _id');
  assert.equal(await read(file, { keyColumn: '_id', valueColumn: 'note' }), [
    [JSON.parse(String(file))._id.$oid, 'one'],
  ]);
  const input = '{"_id":{"$binary":{"base64":"ABEiM0RVRneImaq7zN3u/w==","subType":"04"}},"note":"two"}';
  execFileSync(programs.mongoexport.replace(/export$/, 'import'), [...place, '--drop'], { input });
  for (const form of ['--jsonFormat=relaxed', '--jsonFormat=canonical', '--jsonArray', '--pretty'])
    assert.equal(
      await read(execFileSync(programs.mongoexport, [...place, form]), {
        keyColumn: '_id',
        valueColumn: 'note',
      }),
      [['00112233-4455-4677-8899-aabbccddeeff', 'two']],
    );
});

test.run();
