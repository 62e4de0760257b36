/** What a user does in the Keys view. Each flow runs on a small store and on one of a million keys. */
import { readFileSync } from 'node:fs';
import type { Page } from 'playwright-core';
import * as assert from 'uvu/assert';
import type { Store } from '../../src/client/types/store_types.ts';
import { formatCount } from '../../src/console/format.ts';
import { collection } from '../../src/layers/collections.ts';
import { text } from '../support/bytes.ts';
import { eventually, until } from '../support/waiting.ts';
import { type Flow, tuplesBelow, type Visit } from './browser.ts';
import { keyboardOf } from './keyboard.ts';

const numbered = (index: number): string => `many/${String(index).padStart(7, '0')}`;

/** Writes a folder of `count` children, up to 30 very long keys, and last the key that a search must find. */
export async function fillStore(store: Store, count: number): Promise<void> {
  for (let from = 0; from < count; from += 1_000) {
    const keys = Array.from({ length: Math.min(1_000, count - from) }, (_, i) => numbered(from + i));
    await store.batch(keys.map((key) => ({ type: 'put', key, value: 'hay' })));
  }
  for (let i = 0; i < Math.min(30, count / 1_000); i++)
    await store.put(`large/keys/${i} ${'k'.repeat(60_000)}`, '');
  await store.put('stack/needle', 'a pin');
}

const tree = (page: Page) => page.getByRole('region', { name: 'Key tree' });
const link = (page: Page, name: string) => tree(page).getByRole('link', { name, exact: true });
const editor = (page: Page) => page.getByRole('textbox', { name: 'Value' });
const closed = (page: Page) => page.getByRole('dialog').waitFor({ state: 'detached' });
/** Until then, a write starts from the version before the save, and is a conflict. */
const saveIsShown = (page: Page, value: string) =>
  page.getByRole('region', { name: 'Value' }).getByText(value).waitFor();
const hexOf = async (store: Store, key: string) => Buffer.from((await store.get(key))!).toString('hex');

/** Opens the editor, and replaces a piece of its text. */
async function edit({ page, go, press }: Visit, key: string, from: string, to: string): Promise<void> {
  await go(`keys?key=${key}`);
  await page.getByRole('heading', { name: key }).waitFor();
  await press('Edit');
  await replaceText(page, from, to);
}

async function replaceText(page: Page, from: string, to: string): Promise<void> {
  await editor(page).focus();
  const at = (await editor(page).inputValue()).indexOf(from);
  assert.ok(at >= 0, `the editor lacks ${from}`);
  await page.evaluate(`document.activeElement.setSelectionRange(${at}, ${at + from.length})`);
  await page.keyboard.insertText(to);
}

async function confirm({ page, press }: Visit, action: string): Promise<void> {
  await page.getByRole('dialog').waitFor();
  await press(action);
  await closed(page);
}

async function save(visit: Visit): Promise<void> {
  await visit.press('Review and save');
  await confirm(visit, 'Save');
}

async function showPart({ page }: Visit, part: number): Promise<void> {
  await page.getByLabel('Part').fill(String(part));
  await page.keyboard.press('Enter');
}

/** A watch that is still connecting misses a write. */
function writeUntilShown(
  page: Page,
  value: string,
  write: (value: string) => Promise<unknown>,
): Promise<boolean> {
  return eventually(value, async () => {
    await write(value);
    await page.getByText(value).first().waitFor({ timeout: 500 });
    return true;
  });
}

export const KEY_FLOWS: readonly Flow[] = [
  {
    title: 'shows every kind of key when folders are opened, and pages through a large one',
    async run({ page, press, see, check, poll }, { store }) {
      await store.put('loose', '1');
      await store.put('colon:a:b', '2');
      await store.put(Uint8Array.of(0xff, 0xfe, 0x2f, 0x80), Uint8Array.of(0, 1, 0xff));
      await store.put(['people', 42, 7n], 'a tuple');
      await poll();
      await link(page, 'loose').waitFor();
      await press('["people"]');
      await press('42');
      await link(page, '7n').click();
      await page.getByRole('heading', { name: '["people", 42, 7n]' }).waitFor();
      await see('a tuple');
      await press('\\xff\\xfe/');
      await link(page, '\\x80').click();
      await see('00 01 ff');
      await check('binary key');
      await press('many/');
      await link(page, '0000099').waitFor();
      await press('Next page');
      await link(page, '0000100').waitFor();
      assert.is(await link(page, '0000099').count(), 0);
      await press('Previous page');
      await link(page, '0000000').waitFor();
      await page.getByLabel('Delimiter').fill(':');
      await press('colon:');
      await press('a:');
      await link(page, 'b').waitFor();
    },
  },
  {
    title: 'finds a key behind all others when searching by prefix, key or value',
    async run({ page, see, check }) {
      const search = page.getByRole('searchbox');
      await search.fill('many/00002');
      await link(page, numbered(200)).waitFor();
      await search.fill('needle');
      await see('No keys begin with this.');
      await page.getByRole('button', { name: 'Look inside keys' }).click();
      await link(page, 'stack/needle').waitFor({ timeout: 120_000 });
      await see(/^1 match in [\d,]+ keys$/);
      await check('search');
      await search.fill('hay');
      await page.getByLabel('Search mode').selectOption('In values');
      await see(/^100 matches in [\d,]+ keys so far$/);
    },
  },
  {
    title: "counts keys, changes a key's expiry, copies and downloads it, and deletes its folder",
    async run(visit, { store }) {
      const { page, press, see, check } = visit;
      await store.put('doomed/a', 'größe', { ttlMs: 9_000_000 });
      await store.put('doomed/b/c', '');
      await store.put('doomed0', '');
      // The view counts when it is opened.
      await visit.go('none');
      await see('No such view');
      await visit.go('keys');
      await see(`${formatCount(await store.count({ timeoutMs: 120_000 }))} keys, `);
      await tree(page).getByRole('button', { name: 'doomed/' }).getByText('2', { exact: true }).waitFor();
      await press('doomed/');
      await see('TTL 2 h');
      await link(page, 'a').click();
      await page.context().grantPermissions(['clipboard-read', 'clipboard-write']);
      await press('Copy value');
      await see('The value is copied.');
      assert.is(await page.evaluate('navigator.clipboard.readText()'), 'größe');
      const [download] = await Promise.all([page.waitForEvent('download'), press('Download')]);
      assert.equal(
        [download.suggestedFilename(), readFileSync(await download.path(), 'utf8')],
        ['doomed_a', 'größe'],
      );
      await check('key tools');
      for (const [ttl, minutes] of [
        ['10m', 10],
        ['', undefined],
      ] as const) {
        const fromMs = Date.now();
        await press('Change expiry');
        await page.getByLabel('Expires after').fill(ttl);
        await confirm(visit, 'Change');
        const { expiresAtMs } = (await store.getEntry('doomed/a'))!;
        if (minutes === undefined) assert.is(expiresAtMs, undefined);
        else {
          const changedAtMs = expiresAtMs! - minutes * 60_000;
          assert.ok(changedAtMs > fromMs - 1_000 && changedAtMs < Date.now() + 1_000, `${expiresAtMs}`);
        }
        await page.getByText('Expires in').waitFor({ state: minutes ? 'visible' : 'detached' });
        await page
          .locator('.key-facts')
          .getByText(minutes ? '2' : '3', { exact: true })
          .first()
          .waitFor();
      }
      await press('History');
      await see(/^\d{4}-\d\d-\d\d \d\d:\d\d:\d\d$/);
      await press('Delete doomed/');
      await see('Delete 2 keys?');
      await check('folder question');
      await confirm(visit, 'Delete');
      assert.equal([await store.count('doomed/'), await store.count('doomed')], [0, 1]);
    },
  },
  {
    title: "keeps a collection's index when a record is edited, and shows why it refuses a duplicate",
    async run(visit, { store }) {
      const { page, press, see } = visit;
      const users = collection(store, 'edited', { indexes: { email: { unique: true } } });
      for (const id of [1, 2]) await users.put(id, { email: `e${id}` });
      await page.getByRole('searchbox').fill('["collection", "edited", "record"]');
      await link(page, '["collection", "edited", "record", 1]').click();
      await see(/"e1"/);
      await press('Edit');
      await editor(page).fill('{"email":"new"}');
      await save(visit);
      assert.equal([(await users.findOne('email', 'new'))?.id, (await users.check()).found], [1, 0]);
      await saveIsShown(page, '"new"');
      await press('Edit');
      await editor(page).fill('{"email":"e2"}');
      await press('Review and save');
      await page.getByRole('dialog').waitFor();
      await press('Save');
      await see(/in the unique index email/);
      await page.keyboard.press('Escape');
      await closed(page);
      await press('Discard');
    },
  },
  {
    title: 'creates, edits and deletes a key when only the keyboard is used',
    async run({ page, go, see, check }, { store }) {
      const { keyboard } = page;
      const { tabTo, hit, answer } = keyboardOf(page);
      await store.put('typed/folder/old', 'old');
      await go('keys?prefix=typed/');
      await see('typed/folder/');
      await tabTo(tree(page));
      await keyboard.press('ArrowDown');
      await keyboard.press('ArrowRight');
      await link(page, 'old').waitFor();
      await keyboard.press('ArrowDown');
      await keyboard.press('Enter');
      await see('Version');
      await hit('New key');
      await page.getByRole('dialog').waitFor();
      await keyboard.press('End');
      await keyboard.type('old\n');
      await see('This key already exists');
      await check('create');
      for (const typed of ['er', 'one']) await keyboard.type(typed).then(() => keyboard.press('Tab'));
      await keyboard.type('1h\n');
      await see('Expires in');
      await hit('Edit');
      await editor(page).waitFor();
      await keyboard.type('n');
      await keyboard.press('Control+Enter');
      await see('The key keeps its expiry.');
      await answer('Save');
      await closed(page);
      assert.is(text(await store.get('typed/folder/older')), 'none');
      await saveIsShown(page, 'none');
      await hit('Delete');
      await see('Delete this key?');
      await check('delete');
      await answer('Delete');
      await see('This key does not exist.');
      assert.equal(
        [await store.get('typed/folder/older'), text(await store.get('typed/folder/old'))],
        [undefined, 'old'],
      );
    },
  },
  {
    title: 'keeps untouched bytes, the expiry and the lease when a value is saved',
    async run(visit, { store }) {
      const json = '{"id":12345678901234567890, "price":1.50,"name":"\\u00e9","tags":["a","b"],"on":true}\n';
      const lease = await store.leases.grant({ ttlMs: 3_600_000 });
      await store.put('exact/json', json, { ttlMs: 3_600_000, lease: lease.id });
      const { expiresAtMs } = (await store.getEntry('exact/json'))!;
      await edit(visit, 'exact/json', 'true', 'tru');
      await visit.press('Review and save');
      await visit.see('This is not valid JSON');
      await visit.check('editor');
      await editor(visit.page).fill((await editor(visit.page).inputValue()).replace('tru', 'false'));
      await visit.press('Review and save');
      await visit.page.getByRole('region', { name: 'Difference' }).getByText('"on": false').waitFor();
      await visit.check('review');
      await confirm(visit, 'Save');
      const saved = (await store.getEntry('exact/json'))!;
      assert.equal([text(saved.value), saved.expiresAtMs], [json.replace('true', 'false'), expiresAtMs]);
      assert.is(saved.lease, lease.id);

      await store.put('exact/text', '\ufeffone\r\ntwo\nthree\rfour\r\n', { lease: lease.id });
      await edit(visit, 'exact/text', 'three', '3');
      await save(visit);
      assert.is(
        await hexOf(store, 'exact/text'),
        Buffer.from('\ufeffone\r\ntwo\n3\rfour\r\n').toString('hex'),
      );
      await store.leases.revoke(lease.id);
      await visit.poll();
      await visit.see('This key does not exist.');

      await store.put('exact/bytes', Uint8Array.of(0x61, 0xc3, 0x28, 0xff));
      await edit(visit, 'exact/bytes', '61', '62 00');
      await save(visit);
      assert.is(await hexOf(store, 'exact/bytes'), '6200c328ff');
    },
  },
  {
    title:
      'shows and edits a value in parts, and saves and downloads all of it, when it has the greatest size',
    async run(visit, { store }) {
      const { page, press, see } = visit;
      const value = `${'größer als alles\r\n'.repeat(419_000)}the end`;
      await store.put('large/text', value);
      await page.evaluate(`{
        const { decode } = TextDecoder.prototype;
        TextDecoder.prototype.decode = function (bytes, options) {
          if (this.fatal) window.mostDecoded = Math.max(window.mostDecoded ?? 0, bytes.length);
          return decode.call(this, bytes, options);
        };
      }`);
      await visit.go('keys?key=large/text');
      await showPart(visit, 999);
      const [download] = await Promise.all([page.waitForEvent('download'), press('Download')]);
      assert.ok(readFileSync(await download.path()).equals(Buffer.from(value)));
      await see('the end');
      await edit(visit, 'large/text', 'the end', 'das Ende');
      await save(visit);
      assert.ok(text(await store.get('large/text')) === value.replace('the end', 'das Ende'));
      await press('Hex');
      await see('67 72 c3 b6');
      assert.ok(await page.evaluate('mostDecoded < 40_000'), 'the page decodes more than a part');
      await visit.check('large value');
      await store.delete('large/text');
    },
  },
  {
    title: 'copies every part of a value, and keeps the edits of two parts when a third is no text',
    async run(visit, { store }) {
      const { page, press, see } = visit;
      const lines = Array.from({ length: 3_000 }, (_, n) => `line ${n} of a long größe.\n`).join('');
      const copied = () => page.evaluate<string>('navigator.clipboard.readText()');
      await store.put('parts/text', lines);
      await visit.go('keys?key=parts/text');
      await page.context().grantPermissions(['clipboard-read', 'clipboard-write']);
      await press('Copy value');
      await see('The value is copied.');
      assert.ok((await copied()) === lines);
      // A selection includes the lines that are not laid out.
      await page.evaluate('getSelection().selectAllChildren(document.querySelector(".value pre"))');
      await page.keyboard.press('ControlOrMeta+c');
      assert.ok((await copied()) === String(Buffer.from(lines).subarray(0, 32 * 1024)));

      const mixed = (head: string) => Buffer.concat([Buffer.from(head), Uint8Array.of(0xff)]);
      await store.put('parts/mixed', mixed(lines));
      await edit(visit, 'parts/mixed', 'line 0', 'the first line');
      await showPart(visit, 2);
      await until(async () => (await editor(page).inputValue()).includes('line 2000'));
      await replaceText(page, 'line 2000', 'middle');
      await showPart(visit, 3);
      await see('These bytes are not UTF-8 text');
      await save(visit);
      const edited = lines.replace('line 0', 'the first line').replace('line 2000', 'middle');
      assert.ok(mixed(edited).equals((await store.get('parts/mixed'))!));
      await see('the first line');
      await visit.check('text in parts');
      await showPart(visit, 3);
      await see('This part is not UTF-8 text. In Hex, it begins in part 17.');
    },
  },
  {
    title: 'edits JSON as text when it has several parts, and shortens the longest keys',
    async run(visit, { store }) {
      const { press, see } = visit;
      const rows = Array.from({ length: 10_000 }, (_, id) => ({ id, on: [true] }));
      await store.put('large/json', JSON.stringify(rows));
      await visit.go('keys?key=large/json');
      await see('"id": 7,');
      await press('keys/');
      await see(/^0 k{1,999}$/);
      await edit(visit, 'large/json', 'true', 'null');
      await save(visit);
      assert.ok(text(await store.get('large/json')) === JSON.stringify(rows).replace('true', 'null'));
      await store.delete('large/json');
    },
  },
  {
    title: 'loses nothing typed when someone else changes the key',
    async run(visit, { store }) {
      const { page, press, see, go } = visit;
      await store.put('conflict/a', 'first');
      await edit(visit, 'conflict/a', 'first', 'mine');
      await press('Review and save');
      await page.getByRole('dialog').waitFor();
      await store.put('conflict/a', 'theirs');
      await page.getByRole('button', { name: 'Save', exact: true }).focus();
      await page.keyboard.down('Enter');
      await see('Someone else changed this key');
      await page.getByRole('region', { name: 'Difference' }).getByText('theirs').waitFor();
      await page.evaluate('addEventListener("submit", () => { window.wasSubmitted = true; }, true)');
      await page.keyboard.down('Enter');
      await page.keyboard.up('Enter');
      assert.not(await page.evaluate('window.wasSubmitted'), 'a held key has confirmed');
      assert.is(text(await store.get('conflict/a')), 'theirs');
      await visit.check('conflict');
      await press('Cancel');
      await see('after you began to edit');
      await go('keys');
      await see('Live changes');
      await go('keys?key=conflict/a');
      assert.is(await editor(page).inputValue(), 'mine');
      await press('Review and save');
      await confirm(visit, 'Save anyway');
      assert.is(text(await store.get('conflict/a')), 'mine');
      await saveIsShown(page, 'mine');
      await press('Delete');
      await page.getByRole('dialog').waitFor();
      await store.put('conflict/a', 'theirs again');
      await press('Delete');
      await see('This deletes their version.');
    },
  },
  {
    title: 'creates and finds a tuple, text that looks like one, and values when they hold escapes or bytes',
    async run(visit, { store }) {
      const { page, press, see } = visit;
      const search = page.getByRole('searchbox');
      const fill = async (key: string, value: string): Promise<void> => {
        await press('New key');
        await page.getByRole('textbox', { name: 'Key', exact: true }).fill(key);
        await editor(page).fill(value);
      };
      await fill('["users",7]', 'C:\\x41');
      await page.getByLabel('Expires after').fill('30');
      await press('Create');
      await see('allowed: a number with a unit');
      await page.getByLabel('Expires after').fill('');
      await confirm(visit, 'Create');
      await fill('\\x5b"users",7]', '00 ff');
      await page.getByLabel('Format of the value').selectOption('Hex');
      await confirm(visit, 'Create');
      await page.getByRole('heading', { name: '\\x5b"users",7]' }).waitFor();
      assert.equal(
        [text(await store.get(['users', 7])), await hexOf(store, '["users",7]')],
        ['C:\\x41', '00ff'],
      );
      await search.fill('["users"');
      await see('This is not a tuple');
      await search.fill('["users"]');
      await link(page, '["users", 7]').waitFor();
      await search.fill('00ff');
      await page.getByLabel('Search mode').selectOption('Hex in values');
      await link(page, '\\x5b"users",7]').waitFor({ timeout: 120_000 });
      await page.getByLabel('Search mode').selectOption('In values');
      await search.fill('C:\\x41');
      await link(page, '["users", 7]').click({ timeout: 120_000 });
      await page.getByRole('heading', { name: '["users", 7]' }).waitFor();
      await press('Delete');
      await confirm(visit, 'Delete');
      await link(page, '["users", 7]').waitFor({ state: 'detached' });
    },
  },
  {
    title: 'restores an old version from the history when the key was deleted',
    async run(visit, { store }) {
      const { page, press, see } = visit;
      for (let version = 1; version <= 30; version++) await store.put('past/a', `version ${version}.`);
      await store.delete('past/a');
      await visit.go('keys?key=past/a');
      await press('History');
      await see('deleted');
      await press('Older');
      await page.getByRole('button', { name: 'version 2.' }).click();
      await see('Restore this version');
      await visit.check('history');
      await press('Restore this version');
      await confirm(visit, 'Restore');
      assert.is(text(await store.get('past/a')), 'version 2.');
    },
  },
  {
    title: 'shows markup as text when it is in a key or a value',
    async run({ page, go, see, press }, { store }) {
      const markup = '<img src=x onerror=alert(1)><b>bold';
      await store.put(`markup/${markup}\u202e`, JSON.stringify({ [markup]: markup }));
      await go('keys?prefix=markup/');
      await link(page, `markup/${markup}\\xe2\\x80\\xae`).click();
      await see(`"${markup}": "${markup}"`);
      await press('History');
      await see('current');
      assert.is(await page.locator('main img, main b').count(), 0);
    },
  },
  {
    title: 'shows live changes, and a bounded number when writes flood',
    async run({ page, go, see, press, check, poll }, { store }) {
      const changes = page.getByRole('region', { name: 'Live changes' });
      await store.put('live/before', '');
      await go('keys?prefix=live/');
      await link(page, 'live/before').waitFor();
      await see('Watching');
      await store.put('lively', 'outside the prefix');
      await store.put('live/first', 'hello');
      await changes.getByText('hello').waitFor();
      await poll();
      await link(page, 'live/first').waitFor();
      assert.is(await changes.getByRole('listitem').count(), 1);
      await press('Pause');
      await store.delete('live/first');
      await press('Resume');
      await changes.getByText('delete').waitFor();
      // More changes than the page keeps, and more bytes than it reads in two seconds.
      const flood = (bytes: number) =>
        store.batch(
          Array.from({ length: 100 }, (_, i) => ({
            type: 'put',
            key: `live/flood/${i}`,
            value: 'x'.repeat(bytes),
          })),
        );
      await flood(200);
      await changes.getByText('live/flood/99').waitFor();
      await flood(12_000);
      await see('Some changes are not shown');
      await poll();
      await writeUntilShown(page, 'calm again', (value) => store.put('live/last', value));
      assert.is(await changes.getByRole('listitem').count(), 50);
      await check('live changes');
    },
  },
  {
    title: 'shows a user only the permitted keys, and keeps a draft when the login ends',
    async run(visit, { store }) {
      const { page, press, see, logIn, check, poll } = visit;
      const { auth } = store;
      await store.put('team/a/note', 'draft');
      await store.put('team/b/secret', 'hidden');
      await auth.addUser('root', 'pw');
      await auth.grantRole('root', 'root');
      await auth.addUser('zoë', 'pässword');
      await auth.addRole('team-a');
      await auth.grant('team-a', 'read', { prefix: 'team/a/' });
      await auth.grantRole('zoë', 'team-a');
      await auth.enable();
      try {
        await page.reload();
        await page.getByLabel('User').fill('zoë');
        await page.getByLabel('Password').fill('wrong');
        await press('Log in');
        await page.getByRole('dialog').getByRole('alert').waitFor();
        await check('login');
        await logIn('zoë', 'pässword');
        await see('Watching');
        await press('team/');
        await press('a/');
        await link(page, 'note').click();
        await see('draft');
        assert.equal(await tree(page).locator('.node bdi').allTextContents(), ['team/', 'a/', 'note']);
        assert.is(await page.getByRole('button', { name: /Edit|Delete|New key/ }).count(), 0);
        await visit.go('keys?key=team/b/secret');
        await see('Permission denied');

        await visit.go('keys');
        await auth.grant('team-a', 'write', { prefix: 'drop/' });
        await poll();
        await press('New key');
        await page.getByRole('textbox', { name: 'Key', exact: true }).fill('drop/w');
        await press('Create');
        await see('needs the right to read it');
        await press('Cancel');
        await auth.grant('team-a', 'read', tuplesBelow('granted'));
        await poll();
        await see('This shows only tuples below ["granted"], the first of your 2');
        await writeUntilShown(page, 'now watched', (value) => store.put(['granted', 1], value));

        await auth.grant('team-a', 'readwrite', { prefix: 'team/a/' });
        await poll();
        await edit(visit, 'team/a/note', 'draft', 'final');
        await auth.changePassword('zoë', 'another');
        await poll();
        await see('Your login has expired.');
        await logIn('zoë', 'another');
        await save(visit);
        assert.is(text(await store.get('team/a/note')), 'final');
        await press('Log out');
        await see('This store requires a login.');
      } finally {
        await auth.disable();
        for (const user of ['root', 'zoë']) await auth.deleteUser(user);
        await auth.deleteRole('team-a');
      }
    },
  },
];
