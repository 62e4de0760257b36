/**
 * What a user does in the views of the cluster, leases, locks, collections, queues and users, with the
 * keyboard alone.
 */
import * as assert from 'uvu/assert';
import type { Store } from '../../src/client/types/store_types.ts';
import { richCodec } from '../../src/index.ts';
import { collection } from '../../src/layers/collections.ts';
import { queue } from '../../src/layers/queue.ts';
import { leaseText } from '../../src/wire/commands/lease_codec.ts';
import { makeOverdue } from '../api/overdue_schedule.ts';
import { RestClient } from '../api/rest/rest_client.ts';
import { eventually } from '../support/waiting.ts';
import type { Flow } from './browser.ts';
import { keyboardOf } from './keyboard.ts';

const MARKUP = '<img src=x onerror=alert(1)>';
const HOUR_MS = 3_600_000;

/** Writes `count` jobs and as many records. */
export async function fillApplication(store: Store, count: number): Promise<void> {
  const products = collection(store, 'products', { indexes: { shelf: {} } });
  await products.ready();
  for (let from = 0; from < count; from += 500) {
    const numbers = Array.from({ length: Math.min(500, count - from) }, (_, at) => from + at);
    await queue(store, 'bulk').enqueueMany(numbers.map((n) => ({ payload: { n } })));
    await store.transaction(async (tx) => {
      for (const n of numbers)
        await products.in(tx).put(n + 1, { name: `product ${n + 1}`, shelf: (n + 1) % 10 });
    });
  }
}

export const PANEL_FLOWS: readonly Flow[] = [
  {
    title: 'shows load, a backup and an alarm when they appear on a single node',
    async run({ page, go, see, check, poll }, { store, server }) {
      await go('cluster');
      await see('The store runs on one node');
      await see('No continuous backup');
      const writes = page.getByRole('img', {
        name: /^Writes\/s in the last .*: from .* to (0\.)?[1-9]/,
      });
      await eventually('a rate of writes', async () => {
        await store.put('panels/load', '');
        await poll();
        await writes.waitFor({ timeout: 500 });
        return true;
      });
      await server.service.archiveLog({ from: 1, archived: 0, reader: 'b', maxBytes: 1, waitMs: 0 });
      await poll();
      await see('Log entries not yet archived');
      await check('cluster single');
      await store.maintenance.changeAlarm('raise', { type: 'nospace', member: 0 });
      await poll();
      await see('Writes are rejected.');
      await check('cluster alarm');
      await go('leases');
      await see('See the cluster');
      await check('alarm elsewhere');
      await go('cluster');
      await store.maintenance.changeAlarm('clear', { type: 'nospace', member: 0 });
      await poll();
      await see('Healthy');
    },
  },
  {
    title: 'pages through leases, and revokes one only when that is confirmed',
    async run({ page, see, check }, { store }) {
      const { follow, hit, type, confirm } = keyboardOf(page);
      const ids = Array.from({ length: 21 }, (_, at) => 0x3900n + BigInt(at));
      for (const id of ids) await store.leases.grant({ id, ttlMs: HOUR_MS });
      const last = leaseText(ids[20]!);
      await store.put(`panels/${MARKUP}`, 'v', { lease: ids[20]! });
      await follow('Leases');
      await see(leaseText(ids[19]!));
      assert.is(await page.getByRole('row').count(), 21);
      await check('leases');
      await hit('Next');
      await hit(`Revoke ${last}`);
      await see('deletes its 1 key ');
      await page.getByRole('dialog').getByText(`panels/${MARKUP}`).waitFor();
      await check('lease question');
      await page.keyboard.press('Escape');
      await type('Lease ID', `${last}\n`);
      await see(`panels/${MARKUP}`);
      await check('lease');
      await hit('Revoke');
      await confirm('Revoke');
      await see('This lease has expired');
      assert.is(await store.get(`panels/${MARKUP}`), undefined);
      for (const id of ids.slice(0, 20)) await store.leases.revoke(id);
    },
  },
  {
    title: 'shows the first contender as the holder, and the next one when it leaves',
    async run({ page, see, check, poll }, { store, tcp }) {
      const { follow, type } = keyboardOf(page);
      // The holder's key sorts last.
      const contenders = [
        [0x3a02n, 'web-2.example'],
        [0x3a01n, MARKUP],
      ] as const;
      for (const [id, value] of contenders) {
        await store.leases.grant({ id, ttlMs: HOUR_MS });
        await store.put(`panels/scheduler/${id.toString(16)}`, value, { lease: id });
      }
      const { lease } = await new RestClient(tcp).post('locks/nightly-report?ttl=1h');
      await follow('Locks');
      await see('nightly-report');
      await page.getByRole('row', { name: /^panels\/scheduler 1 web-2.example/ }).waitFor();
      await check('locks');
      await type('Name prefix', 'panels/\n');
      await page.getByText('nightly-report').waitFor({ state: 'detached' });
      await follow('panels/scheduler');
      await page.getByRole('row', { name: `waiter 1 ${MARKUP}` }).waitFor();
      await check('lock');
      await store.leases.revoke(0x3a02n);
      await poll();
      await page.getByRole('row', { name: `holder ${MARKUP}` }).waitFor();
      await store.leases.revoke(0x3a01n);
      await poll();
      await see('Nobody holds this lock.');
      await store.leases.revoke(BigInt.asIntN(64, BigInt(`0x${lease}`)));
    },
  },
  {
    title: 'retries one dead job and deletes another when that is confirmed',
    async run({ page, see, check }, { store }) {
      const { follow, hit, confirm } = keyboardOf(page);
      const jobs = queue(store, 'mail/ü', { maxAttempts: 1 });
      const ids = [
        await jobs.enqueue({ to: 'ann@example.com' }),
        await jobs.enqueue({ text: 'long '.repeat(999) }),
      ];
      for (const error of ['550 mailbox unavailable', MARKUP]) await (await jobs.claim())!.fail(error);
      await jobs.enqueue({ to: 'bob@example.com', template: 'welcome' });
      await jobs.enqueue('later', { delayMs: HOUR_MS });
      await follow('Queues');
      await page.getByRole('row', { name: 'mail/ü 1 1 0 2' }).waitFor();
      await check('queues');
      await follow('mail/ü');
      await see(MARKUP);
      await check('queue');
      await hit(`Retry ${ids[0]}`);
      await confirm('Retry');
      await hit(`Delete ${ids[1]}`);
      await check('job question');
      await confirm('Delete');
      await see('No job has used up its attempts.');
      assert.equal(await jobs.length(), { ready: 2, delayed: 1, active: 0, dead: 0 });
      assert.is((await jobs.peek())[1]?.id, ids[0]);
    },
  },
  {
    title: "shows a queue's jobs of every state and its schedules, and pauses, cancels and retries all",
    async run({ page, go, see, check }, { store }) {
      const { hit, confirm } = keyboardOf(page);
      const jobs = queue(store, 'invoices', { maxAttempts: 1, visibilityMs: HOUR_MS });
      const invoice = (n: number) => ({
        order: `order-${n}`,
        to: 'ann@example.com',
        lines: ['green tea', 'a cup'],
      });
      for (let n = 0; n < 3; n++) await jobs.enqueue(invoice(n));
      for (let n = 0; n < 2; n++)
        await (await jobs.claim())!.fail(new Error('the printer is out of paper', { cause: 'tray 2' }));
      await jobs.claim();
      await jobs.enqueue(invoice(3), { id: 'next week', delayMs: 170 * HOUR_MS, priority: 5 });
      await jobs.schedule('yearly', {}, { cron: '0 3 29 2 *', timeZone: 'Europe/Oslo' });
      await go('queues?queue=invoices');
      await hit(JSON.stringify(invoice(0)));
      await see(/Error: the printer.*\n +at .*Caused by: tray 2/s);
      await see('Europe/Oslo');
      await check('queue dead');
      await hit('Active 1');
      await see('order-2');
      await hit('Delayed 1');
      await see('in 7 d');
      await check('queue delayed');
      await hit('Cancel next week');
      await confirm('Cancel job');
      await see('No job is delayed.');
      await hit('Pause');
      await confirm('Pause');
      await see('Paused');
      await hit('Retry all');
      await confirm('Retry all');
      await hit('Ready 2');
      await see('order-1');
      assert.equal(
        [await jobs.length(), await jobs.isPaused()],
        [{ ready: 2, delayed: 0, active: 1, dead: 0 }, true],
      );
      await hit('Resume');
      await confirm('Resume');
      assert.not.ok(await jobs.isPaused());
    },
  },
  {
    title: 'shows rates, errors, rules and overdue schedules, and runs a waiting job now',
    async run({ page, go, see, check }, { store }) {
      const { follow, hit, confirm } = keyboardOf(page);
      const jobs = queue(store, 'billing', { codec: richCodec() });
      await jobs.setRules({ visibilityMs: HOUR_MS, maxAttempts: 8, backoffMs: HOUR_MS, concurrency: 4 });
      for (const name of ['audit', 'cleanup']) await jobs.schedule(name, {}, { everyMs: 24 * HOUR_MS });
      await jobs.schedule('nightly', {}, { cron: '0 3 29 2 *', timeZone: 'Europe/Oslo' });
      for (const name of ['audit', 'cleanup']) await makeOverdue(store, 'billing', name, 1_000);
      await (await jobs.claim())!.ack();
      await (await jobs.claim())!.fail(new Error('the archive is read-only'));
      const charge = { customer: 'annika', due: new Date(0), cents: 1999n, tags: new Set(['eu']) };
      await jobs.enqueue(charge, { id: 'charge-17', maxAttempts: 3 });
      await (await jobs.claim())!.fail(new Error(`card declined ${MARKUP}`));
      await makeOverdue(store, 'billing', 'nightly', 2.5 * HOUR_MS);
      await queue(store, 'drained').enqueue(1);
      await (await queue(store, 'drained').claim())!.ack();
      await go('queues');
      await page
        .getByRole('row', { name: /^billing 0 2 0 0 2 h 30 min 1 schedule 1 2 card declined </ })
        .waitFor();
      await page.getByRole('row', { name: 'drained 0 0 0 0 – – 1 0 –' }).waitFor();
      await check('queues incident');
      await follow('billing');
      await see('visibility 1 h, 8 attempts, backoff 1 h, concurrency 4');
      await see('{"customer":"annika","due":"1970-01-01T00:00:00.000Z","cents":"1999","tags":["eu"]}');
      await page.getByRole('row', { name: /annika.*card declined.* 1 of 3 / }).waitFor();
      await see('overdue by 2 h 30 min');
      assert.match(
        (await page.locator('main tbody tr').allTextContents()).join('\n'),
        /^nightly.*\ncleanup.*retrying the archive is read-only.*\naudit.*done.*\n(.*\n)?.*cleanup@/,
      );
      await check('queue incident');
      await hit('Run now charge-17');
      await confirm('Run now');
      await see('Ready 1');
      assert.is((await jobs.get('charge-17'))?.state, 'ready');
    },
  },
  {
    title: 'pages through many jobs and records, and finds a record by an index',
    async run({ page, go, see, check }, { store }) {
      const { follow, hit, type } = keyboardOf(page);
      if ((await store.count(['queue', 'bulk'])) === 0) await fillApplication(store, 50);
      await go('queues?queue=bulk');
      await hit('Next');
      await see('"n":39}');
      await follow('Collections');
      await follow('products');
      await hit('Next');
      await see('"product 40"');
      await check('collection');
      await type('Find by', 'By shelf');
      await type('Sought value', '7\n');
      await see('"product 17"');
      assert.is(await page.getByText('"product 18"').count(), 0);
    },
  },
  {
    title: 'edits a record through the rules of its collection, and shows the state of each index',
    async run({ page, go, see, check, press }, { store }) {
      const { follow, type } = keyboardOf(page);
      const indexes = { mail: { unique: true }, initial: { by: ({ name }: { name: string }) => name[0] } };
      const people = collection<{ mail: string; name: string; zip?: string }>(store, 'people', { indexes });
      await people.put('ann', { mail: 'ann@example.com', name: MARKUP, zip: '42' });
      await people.put(['acme', 2], { mail: 'bob@example.com', name: 'Bob' }, { ttlMs: HOUR_MS });
      await people.ready();
      await go('collections');
      await page.getByRole('row', { name: 'people 2' }).waitFor();
      await check('collections');
      await follow('people');
      await page.getByRole('row', { name: 'initial a function plain ready' }).waitFor();
      await see(MARKUP);
      await check('records');
      await type('Find by', 'By initial');
      await type('Sought value', 'B\n');
      await page.getByText(MARKUP).waitFor({ state: 'detached' });
      await follow('"acme", 2');
      await press('Edit');
      await check('record');
      for (const mail of ['ann@example.com', 'cy@example.com']) {
        await page.getByRole('textbox', { name: 'Value' }).fill(JSON.stringify({ mail, name: 'Cy' }));
        await press('Review and save');
        await page.getByRole('dialog').waitFor();
        await press('Save');
        if (!mail.startsWith('ann')) continue;
        await page.getByRole('alert').waitFor();
        await press('Cancel');
      }
      await page.getByRole('dialog').waitFor({ state: 'detached' });
      await follow('Close');
      await page.getByRole('row', { name: 'initial a function plain awaits repair' }).waitFor();
      await see('This index is not up to date');
      assert.equal((await people.findOne('mail', 'cy@example.com'))?.id, ['acme', 2]);
    },
  },
  {
    title: 'edits a rich record as its value, and keeps the types that still fit',
    async run({ page, go, see, check, press }, { store }) {
      const trips = collection(store, 'trips', { codec: richCodec(), indexes: { to: {} } });
      const at = new Date(0);
      await trips.put('a', { from: at, to: at, paid: at, seats: new Set([1n]) });
      await go('collections?name=trips');
      await keyboardOf(page).follow('"a"');
      await see('from: date');
      await check('rich record');
      await press('History');
      await see('{"from":"1970');
      await press('Value');
      await press('Edit');
      const editor = page.getByRole('textbox', { name: 'Value' });
      const shown = JSON.parse(await editor.inputValue());
      assert.equal(Object.keys(shown), ['from', 'to', 'paid', 'seats']);
      await editor.fill(JSON.stringify({ from: null, to: '2026-05-01', paid: 'soon', seats: ['1', '2'] }));
      await press('Review and save');
      await see('"paid" was a date');
      assert.is(await page.getByText('kvorum"').count(), 0);
      await check('rich review');
      await press('Save');
      await page.getByRole('dialog').waitFor({ state: 'detached' });
      const to = new Date('2026-05-01');
      assert.equal(await trips.get('a'), { from: null, to, paid: 'soon', seats: new Set([1n, 2n]) });
      assert.is(await trips.count('to', to), 1);
    },
  },
  {
    title: 'finds records by range and by date, newest first, and names the fields that it hides',
    async run({ page, go, see, check, press }, { store }) {
      type Sale = { day: number; at: Date } & Record<string, unknown>;
      const path = { by: ({ day }: Sale) => [day % 2 ? ['a'] : ['a', day + 100]] };
      const indexes = { at: {}, text: {}, ms: {}, day: {}, path };
      const sales = collection<Sale>(store, 'sales', { codec: richCodec(), indexes });
      for (let day = 1; day <= 30; day++) {
        const at = new Date(Date.UTC(2026, 3, day, 12));
        await sales.put(day, { day, at, text: at.toJSON(), ms: Number(at), a: 1, b: 2, note: '', zip: '' });
      }
      await go('collections?name=sales');
      await see('Hidden: note, zip');
      const ids = page.getByRole('region', { name: 'Records' }).getByRole('link');
      const shows = (expected: number[]) =>
        eventually(
          `the ids ${expected}`,
          async () => String(await ids.allTextContents()) === String(expected),
        );
      const find = async (
        index: string,
        typed: string[],
        expected: number[],
        order = 'Dates newest first',
      ) => {
        await page.getByLabel('Find by').selectOption(`By ${index}`);
        await page.getByLabel('Order').selectOption(order);
        for (const [at, label] of ['Sought value', 'From', 'To'].entries())
          await page.getByLabel(label, { exact: true }).fill(typed[at] ?? '');
        await press('Find');
        await shows(expected);
      };
      const down = (from: number, count: number) => Array.from({ length: count }, (_, at) => from - at);
      await find('at', ['', '2026-04-03'], down(30, 20));
      await check('records by date');
      await press('Next');
      await shows(down(10, 8));
      for (const index of ['at', 'text', 'ms']) {
        await find(index, ['', '2026-04-02', '2026-04-04'], [4, 3, 2]);
        await find(index, ['2026-04-07'], [7]);
        await find(index, ['', '', '2026-04-02T14:00+02:00'], [1, 2], 'Ascending');
      }
      await find('at', [], down(30, 20));
      await find('day', ['', '9', '11'], [9, 10, 11]);
      await find('ID', ['', '29'], [30, 29], 'Descending');
      // The entry of record 3 is ['a', 3], of which only 'a' is its value.
      await find('path', ['a', '', '104'], [2, 4]);
      await find('path', ['"a", 3'], []);
    },
  },
  {
    title: 'adds a role and a user, and removes them again, when authentication is off',
    async run({ page, see, check }, { store: { auth } }) {
      const { follow, hit, type, answer, confirm } = keyboardOf(page);
      const role = `app/${MARKUP}`;
      await follow('Users');
      await hit('Add role');
      await type('Name', role);
      await confirm('Add');
      await hit('Grant right');
      await type('Permission', 'Read and');
      await type('Prefix', 'app/');
      await check('grant');
      await confirm('Grant');
      await hit('Grant right');
      await type('Applies to', 'A range');
      await type('First key', 'b\\xff');
      await confirm('Grant');
      await hit('Grant action');
      await type('Action', 'backup');
      await confirm('Grant');
      await page.getByRole('row', { name: 'backup copy the whole store' }).waitFor();
      await check('role');
      const { grants, actions } = await auth.role(role);
      const ranges = grants.map(({ permission, key, end }) => [
        permission,
        ...[key, end!].map((one) => Buffer.from(one).toString('latin1')),
      ]);
      assert.equal(
        [ranges, actions],
        [
          [
            ['readwrite', 'app/', 'app0'],
            ['read', 'b\xff', ''],
          ],
          ['backup'],
        ],
      );

      await follow('Users');
      await hit('Add user');
      await type('Name', 'ann');
      await type('New password', 'pw');
      await type('Repeat password', 'p');
      await answer('Add');
      await see('The passwords do not match');
      await check('add user');
      await type('Repeat password', 'pw');
      await confirm('Add');
      await hit('Grant role');
      await type('Role', 'app/');
      await confirm('Grant');
      await see('2 key ranges, backup');
      await check('user');
      await follow('Users');
      await page.getByRole('row', { name: `ann ${role}` }).waitFor();
      await check('users');

      await follow('ann');
      await hit(`Revoke ${role}`);
      await confirm('Revoke');
      await see('This user has no roles');
      await hit('Delete user');
      await confirm('Delete');
      await follow(role);
      for (const name of ['Revoke app/', 'Revoke b\\xff', 'Revoke backup']) {
        await hit(name);
        await confirm('Revoke');
      }
      assert.equal(await auth.role(role), { name: role, grants: [], actions: [] });
      await hit('Delete role');
      await confirm('Delete');
      await see('Authentication is off');
      assert.equal(
        [(await auth.users()).includes('ann'), (await auth.roles()).includes(role)],
        [false, false],
      );
    },
  },
  {
    title: 'stays logged in as root when authentication is enabled and the password is changed',
    async run({ page, see, check }, { store: { auth }, tcp }) {
      const { follow, hit, type, confirm } = keyboardOf(page);
      const setPassword = async (password: string, action: string): Promise<void> => {
        await type('New password', password);
        await type('Repeat password', password);
        await check(`password ${action}`);
        await confirm(action);
        const headers = { authorization: `Basic ${Buffer.from(`root:${password}`).toString('base64')}` };
        await new RestClient(tcp).json('login', { method: 'POST', headers });
      };
      await follow('Users');
      await hit('Enable authentication');
      await setPassword('größe', 'Enable');
      await see('Authentication is on');
      await follow('root');
      await hit('Change password');
      await setPassword('second', 'Change');
      await follow('Users');
      await hit('Disable authentication');
      await confirm('Disable');
      await see('Authentication is off');
      await auth.deleteUser('root');
    },
  },
];
