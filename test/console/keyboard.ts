/** Uses the console with the keyboard alone. */
import type { Locator, Page } from 'playwright-core';
import * as assert from 'uvu/assert';
import type { PageTools } from './page_tools.ts';

declare const pageTools: PageTools;

const MAX_TABS = 150;

export function keyboardOf(page: Page) {
  const { keyboard } = page;
  const dialog = page.locator('dialog[open]');
  const tabTo = async (target: Locator): Promise<void> => {
    await target.waitFor();
    for (let pressed = 0; ;) {
      const tabs = await target.evaluateAll(([element]) => pageTools.tabsTo(element));
      if (tabs === 0) return;
      pressed += Math.abs(tabs);
      assert.ok(pressed <= MAX_TABS, `Tab does not reach ${target}`);
      if (tabs < 0) await keyboard.down('Shift');
      // Like a held key, so that the browser does not paint every stop.
      await Promise.all(Array.from({ length: Math.abs(tabs) }, () => keyboard.down('Tab')));
      await Promise.all([keyboard.up('Tab'), tabs < 0 && keyboard.up('Shift')]);
    }
  };
  const enter = async (target: Locator): Promise<void> => {
    await tabTo(target);
    await keyboard.press('Enter');
  };
  const answer = (name: string) => enter(dialog.getByRole('button', { name, exact: true }));
  return {
    tabTo,
    answer,
    follow: (name: string) => enter(page.getByRole('link', { name, exact: true }).first()),
    hit: (name: string) => enter(page.getByRole('button', { name, exact: true })),
    /** Typing into a menu selects the option that begins with the text. */
    async type(label: string, text: string) {
      await tabTo(page.getByLabel(new RegExp(`^${label}`)).and(page.locator('input, select')));
      await keyboard.type(text);
    },
    async confirm(name: string) {
      await answer(name);
      await dialog.waitFor({ state: 'detached' });
    },
  };
}
