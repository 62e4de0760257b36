/**
 * Sends the same transactions and ranges to the state machine and to a real etcd. The responses must match in
 * every field.
 *
 * Both stores start empty and receive the same writes, so their revisions match without a mapping.
 */
// needs: etcd
import { spawn } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import * as fc from 'fast-check';
import * as assert from 'uvu/assert';
import type { StoredRecord } from '../../src/foundation/record.ts';
import type { CommandResult, Compare, Operation, RangeOp, TxnBody } from '../../src/kv/model/command.ts';
import { requireBinaries } from '../support/binaries.ts';
import { base64, text } from '../support/bytes.ts';
import { freePort } from '../support/free_ports.ts';
import { test } from '../support/suite.ts';
import { sleep } from '../support/waiting.ts';
import { compare, keyName, nested, put, range, remove, Store, txn } from './commands.ts';

const { KVORUM_ETCD_RUNS = 400 } = process.env;
const RUNS = Number(KVORUM_ETCD_RUNS);
const keyOf = (stored: Uint8Array): string => base64(stored.subarray(1));
const names = ['a', 'b', 'c', 'd', 'e'];
const name = fc.constantFrom(...names);
const end = fc.option(fc.constantFrom(...names, 'f'), { nil: undefined });
const putOp = fc
  .tuple(name, fc.constantFrom('', 'x', 'y'), fc.boolean(), fc.constantFrom(false, false, false, true))
  .map(([n, value, prevKv, ignoreValue]) => put(n, ignoreValue ? '' : value, { prevKv, ignoreValue }));
const deleteOp = fc.tuple(name, end, fc.boolean()).map(([n, e, prevKv]) => remove(n, e, prevKv));
const revisionBound = fc.oneof(
  { weight: 4, arbitrary: fc.constant(0) },
  { weight: 1, arbitrary: fc.nat(40) },
);
const rangeOp = fc
  .record({
    revision: fc.oneof({ weight: 4, arbitrary: fc.constant(0) }, { weight: 1, arbitrary: fc.nat(60) }),
    limit: fc.nat(3),
    sortTarget: fc.constantFrom('key', 'version', 'createRevision', 'modRevision', 'value'),
    sortOrder: fc.constantFrom('none', 'ascend', 'descend'),
    keysOnly: fc.boolean(),
    countOnly: fc.constantFrom(false, false, true),
    minModRevision: revisionBound,
    maxModRevision: revisionBound,
    minCreateRevision: revisionBound,
    maxCreateRevision: revisionBound,
  })
  .chain((more) => fc.tuple(name, end).map(([n, e]) => range(n, e, { ...more, counted: true })));
const relation = fc.constantFrom('=', '!=', '<', '>');
const condition = fc.oneof(
  fc
    .tuple(fc.constantFrom('version', 'createRevision', 'modRevision'), relation, name, fc.nat(30), end)
    .map(([target, result, n, number, e]) => compare(target, result, n, number, e)),
  fc
    .tuple(relation, name, fc.constantFrom('', 'x'), end)
    .map(([result, n, v, e]) => compare('value', result, n, v, e)),
  fc
    .tuple(relation, name, fc.constantFrom(0n, 1n), end)
    .map(([result, n, l, e]) => compare('lease', result, n, l, e)),
);
const conditions = fc.array(condition, { maxLength: 2 });
const { operations } = fc.letrec<{ operations: Operation[]; inner: Operation }>((tie) => ({
  operations: fc.array(fc.oneof({ maxDepth: 2 }, putOp, deleteOp, rangeOp, tie('inner')), { maxLength: 4 }),
  inner: fc
    .tuple(tie('operations'), conditions, tie('operations'))
    .map(([success, when, failure]) => nested(success, when, failure)),
}));

const TARGETS = {
  value: 'VALUE',
  version: 'VERSION',
  createRevision: 'CREATE',
  modRevision: 'MOD',
  lease: 'LEASE',
  key: 'KEY',
};
const RELATIONS = { '=': 'EQUAL', '!=': 'NOT_EQUAL', '<': 'LESS', '>': 'GREATER' };

function compareJson(one: Compare): object {
  if (one.target === 'unchangedSince') throw new Error('etcd has no such comparison');
  const operand = {
    value: { value: base64(one.value) },
    version: { version: `${one.number}` },
    createRevision: { create_revision: `${one.number}` },
    modRevision: { mod_revision: `${one.number}` },
    lease: { lease: `${one.lease}` },
  }[one.target];
  const to = one.end === undefined ? {} : { range_end: keyOf(one.end) };
  return {
    target: TARGETS[one.target],
    result: RELATIONS[one.result],
    key: keyOf(one.key),
    ...to,
    ...operand,
  };
}
function txnJson({ compares, success, failure }: TxnBody): object {
  return { compare: compares.map(compareJson), success: success.map(opJson), failure: failure.map(opJson) };
}
function rangeJson(one: RangeOp): object {
  return {
    limit: `${one.limit}`,
    revision: `${one.revision}`,
    sort_target: TARGETS[one.sortTarget],
    sort_order: one.sortOrder.toUpperCase(),
    keys_only: one.keysOnly,
    count_only: one.countOnly,
    min_mod_revision: `${one.minModRevision}`,
    max_mod_revision: `${one.maxModRevision}`,
    min_create_revision: `${one.minCreateRevision}`,
    max_create_revision: `${one.maxCreateRevision}`,
  };
}
function opJson(one: Operation): object {
  if (one.type === 'txn') return { request_txn: txnJson(one) };
  const keys = {
    key: keyOf(one.key),
    ...('end' in one && one.end !== undefined && { range_end: keyOf(one.end) }),
  };
  if (one.type === 'put')
    return {
      request_put: { ...keys, value: base64(one.value), prev_kv: one.prevKv, ignore_value: one.ignoreValue },
    };
  if (one.type === 'delete') return { request_delete_range: { ...keys, prev_kv: one.prevKv } };
  if (one.type === 'range') return { request_range: { ...keys, ...rangeJson(one) } };
  throw new Error(one.type);
}

interface Kv {
  key: string;
  value?: string;
  create_revision: string;
  mod_revision: string;
  version: string;
}
interface EtcdResponse {
  header?: { revision?: string };
  succeeded?: boolean;
  responses?: Record<string, EtcdResponse>[];
  kvs?: Kv[];
  prev_kv?: Kv;
  prev_kvs?: Kv[];
  more?: boolean;
  count?: string;
  deleted?: string;
  error?: string;
}
const kvText = (kv: Kv): string =>
  `${Buffer.from(kv.key, 'base64')}=${Buffer.from(kv.value ?? '', 'base64')}@${kv.create_revision}/${kv.mod_revision}/${kv.version}`;
const recordText = (one: StoredRecord): string =>
  `${keyName(one.key)}=${text(one.value)}@${one.createRevision}/${one.modRevision}/${one.version}`;

function etcdText(answer: EtcdResponse): string {
  if (answer.error !== undefined) return answer.error;
  const results = (answer.responses ?? []).map((response) => {
    const [[kind, one]] = Object.entries(response) as [[string, EtcdResponse]];
    const at = one.header?.revision;
    if (kind === 'response_txn') return `(${etcdText(one)})`;
    if (kind === 'response_put') return `put ${one.prev_kv ? kvText(one.prev_kv) : ''} at ${at}`;
    if (kind === 'response_delete_range')
      return `delete ${one.deleted ?? 0} ${(one.prev_kvs ?? []).map(kvText)} at ${at}`;
    return `range ${(one.kvs ?? []).map(kvText)} ${one.more ?? false} ${one.count ?? 0} at ${at}`;
  });
  return `${answer.succeeded ?? false} ${results.join('; ')}`;
}
const DUPLICATE = 'etcdserver: duplicate key given in txn request';
const ERRORS: Record<string, string> = {
  DUPLICATE_KEY: DUPLICATE,
  KEY_NOT_FOUND: 'etcdserver: key not found',
  FUTURE_REVISION: 'etcdserver: mvcc: required revision is a future revision',
};
function ourText(result: CommandResult): string {
  const at = `at ${result.revision}`;
  switch (result.type) {
    case 'failed':
      return ERRORS[result.code] ?? result.code;
    case 'txn':
      return `${result.succeeded} ${result.results.map((one) => (one.type === 'txn' ? `(${ourText(one)})` : ourText(one))).join('; ')}`;
    case 'put':
      return `put ${result.previous ? recordText(result.previous) : ''} ${at}`;
    case 'delete':
      return `delete ${result.deleted} ${result.previous.map(recordText)} ${at}`;
    case 'range':
      return `range ${result.records.map(recordText)} ${result.more} ${result.count} ${at}`;
    default:
      throw new Error(result.type);
  }
}

test('random transactions get the same answers from the state machine and from etcd', async () => {
  const binaries = requireBinaries(['etcd']);
  if (binaries === undefined) return;
  const directory = mkdtempSync(join(tmpdir(), 'kvorum-etcd-'));
  const [client, peer] = [`http://127.0.0.1:${await freePort()}`, `http://127.0.0.1:${await freePort()}`];
  const etcd = spawn(
    binaries.etcd,
    [
      '--data-dir',
      directory,
      '--unsafe-no-fsync',
      '--listen-client-urls',
      client,
      '--advertise-client-urls',
      client,
    ].concat([
      '--listen-peer-urls',
      peer,
      '--initial-advertise-peer-urls',
      peer,
      '--initial-cluster',
      `default=${peer}`,
    ]),
    { stdio: 'ignore' },
  );
  const exited = new Promise((resolve) => etcd.once('exit', resolve));
  const post = async (body: object): Promise<EtcdResponse> => {
    const response = await fetch(`${client}/v3/kv/txn`, { method: 'POST', body: JSON.stringify(body) });
    return (await response.json()) as EtcdResponse;
  };
  try {
    for (let tries = 0; ; tries++) {
      const up = await fetch(`${client}/health`).then(
        (response) => response.ok,
        () => false,
      );
      if (up) break;
      assert.ok(tries < 300, 'etcd answers within 30 s');
      await sleep(100);
    }
    const store = new Store({ maxDeleteRangeKeys: 10_000, maxCommandBytes: 1e6 });
    let agreed = 0;
    const cases = await fc.sample(fc.tuple(operations, conditions, operations), { numRuns: RUNS });
    for (const [success, when, failure] of cases) {
      const body = { compares: when, success, failure };
      const ours = ourText(store.run(txn(success, when, failure)));
      // etcd accepts a put that overlaps a delete in a later nested transaction. Kvorum rejects it, because
      // the key would have two versions at one revision.
      if (ours === DUPLICATE && JSON.stringify(txnJson(body)).includes('request_txn')) continue;
      assert.is(ours, etcdText(await post(txnJson(body))), JSON.stringify(txnJson(body)));
      agreed++;
    }
    assert.ok(agreed > RUNS / 4, `${agreed} of ${RUNS} were compared`);
  } finally {
    etcd.kill('SIGKILL');
    await exited;
    rmSync(directory, { recursive: true, force: true });
  }
});

test.run();
