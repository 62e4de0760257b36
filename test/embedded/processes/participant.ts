/** A process that opens a shared directory: `participant.js ROLE OPTIONS_JSON [FILE]`. */
import { once } from 'node:events';
import { openSync, writeSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import { importPackage } from '../../support/import_package.ts';

const { open, stringCodec } = await importPackage();
const KEYS = 3;
const [role, options = '', file = ''] = process.argv.slice(2);
if (role === 'record') {
  // Loads the modules of an owner, which a takeover would otherwise load beside the others' calls.
  await (await open({ path: `${file}.${process.pid}`, shared: true })).close();
  const keepAlive = setInterval(() => undefined, 60_000);
  const signalled = once(process, 'SIGUSR2');
  console.log('loaded');
  await signalled;
  clearInterval(keepAlive);
}
const store = await open({ shared: true, ...(JSON.parse(options) as object), codec: stringCodec });
console.log('open');

/** Appends to a file that all participants share, which orders their events in real time. */
async function record(caller: number, history: number): Promise<never> {
  const name = `${process.pid}.${caller}`;
  const log = (event: object): void =>
    void writeSync(history, `${JSON.stringify({ process: name, ...event })}\n`);
  for (let count = 1; ; count++) {
    const key = `key ${Math.floor(Math.random() * KEYS)}`;
    const value = `${name}.${count}`;
    log({ type: 'invoke', f: 'put', key, value });
    await store.put(key, value);
    log({ type: 'ok' });
    const counted = await store.increment(`count/${name}`);
    if (counted !== count) throw new Error(`increment ${count} gave ${counted}`);
    log({ type: 'invoke', f: 'get', key });
    log({ type: 'ok', value: (await store.get(key)) ?? null });
    await sleep(Math.random() * 20);
  }
}

if (role === 'record') await Promise.all([0, 1].map((caller) => record(caller, openSync(file, 'a'))));
else if (role === 'stay') setInterval(() => undefined, 60_000);
else if (role === 'put') await store.put('by', String(process.pid));
else if (role === 'until-done') {
  for await (const _ of store.watch({ key: 'done', fromRevision: 1 })) break;
} else throw new Error(`no role ${role}`);
