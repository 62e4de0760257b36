/**
 * Drives the console in headless Chromium. A test file declares BROWSER among its needs (binaries.ts).
 *
 * Invariant: a visit fails on any finding of axe-core, error in the page, violation of the content security
 * policy, or request to another host.
 */
import { hash, X509Certificate } from 'node:crypto';
import { mkdirSync, readFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { join } from 'node:path';
import { type Browser, type CDPSession, chromium, type Page } from 'playwright-core';
import type { Store } from '../../src/client/types/store_types.ts';
import type { ConfigInput } from '../../src/foundation/settings/config.ts';
import { startTestServer, type TestServer } from '../api/conformance/one_server.ts';
import { requireBinaries } from '../support/binaries.ts';
import { PAGE_TOOLS } from './page_tools.ts';

/** The full browser also renders its own window for each visit, which costs more than the page. */
export const BROWSER = 'chromium-headless-shell';
const AXE = readFileSync(createRequire(import.meta.url).resolve('axe-core/axe.min.js'), 'utf8');
const NO_BACKGROUND_CONNECTIONS = [
  ...['--disable-gpu', '--disable-quic', '--no-first-run', '--disable-sync'],
  ...['--disable-background-networking', '--disable-component-update'],
];
const DESKTOP = { width: 1280, height: 800 };
export const PHONE = { width: 375, height: 720 };
/** With this folder, every `check` also saves pictures: light, dark and at a phone's width. */
const PICTURES = process.env['KVORUM_CONSOLE_PICTURES'];

export interface ConsoleNode extends TestServer {
  /** Has all rights. */
  readonly store: Store;
  /** The console's address. */
  readonly url: string;
}

export async function startConsoleNode(config: ConfigInput = {}): Promise<ConsoleNode> {
  const node = await startTestServer(config);
  return { ...node, store: node.server.store, url: `http://${node.tcp}/console` };
}

/** The range that a tuple of one word selects as a prefix. */
export const tuplesBelow = (word: string) => ({
  start: Buffer.from(`\x02${word}\0\0`, 'latin1'),
  end: Buffer.from(`\x02${word}\0\xff`, 'latin1'),
});

export interface Visit {
  readonly page: Page;
  /** Opens a route, such as `keys?prefix=a/`. */
  go(route: string): Promise<void>;
  /** Runs axe-core on what the page shows now. `name` is for messages and pictures. */
  check(name: string): Promise<void>;
  /** Skips the wait for the next polls. Call it after a change that the page must notice by itself. */
  poll(): Promise<void>;
  logIn(user: string, password: string): Promise<void>;
  /** Presses the button with exactly this name. While a dialog is open, it must be in the dialog. */
  press(name: string): Promise<void>;
  /** Waits until the text is visible. */
  see(text: string | RegExp): Promise<void>;
}

/** Something that a user does. It makes its own data under its own prefix, and leaves authentication off. */
export interface Flow {
  readonly title: string;
  run(visit: Visit, node: ConsoleNode): Promise<void>;
}

export interface VisitOptions {
  /** Checks both colour schemes and a phone's width. Default: only light, on a desktop. */
  readonly isThorough?: boolean;
  /** Continues in the page that the last visit loaded from this address, unless that visit met a login. */
  readonly reusesPage?: boolean;
}

interface Tab {
  readonly page: Page;
  readonly devtools: CDPSession;
}

let trustArgs: readonly string[] = [];
let browser: Promise<Browser> | undefined;
/** The tab of the last visit, if that passed. A new one starts a process, and compiles every script again. */
let spareTab: Tab | undefined;

/** Call it in `test.after`. */
export async function closeBrowser(): Promise<void> {
  await (await browser)?.close();
  [browser, spareTab] = [undefined, undefined];
}

/** Makes the next browser accept these certificates, whose CA it does not know. It still rejects others. */
export async function trustCertificates(pems: readonly string[]): Promise<void> {
  await closeBrowser();
  const keys = pems.map((pem) => new X509Certificate(pem).publicKey.export({ type: 'spki', format: 'der' }));
  trustArgs = [`--ignore-certificate-errors-spki-list=${keys.map((key) => hash('sha256', key, 'base64'))}`];
}

async function openTab(executablePath: string): Promise<Tab> {
  browser ??= chromium.launch({ executablePath, args: [...NO_BACKGROUND_CONNECTIONS, ...trustArgs] });
  // A context of its own lets a test open a second tab.
  const context = await (await browser).newContext({ viewport: DESKTOP, colorScheme: 'light' });
  const page = await context.newPage();
  await page.addInitScript(PAGE_TOOLS);
  return { page, devtools: await page.context().newCDPSession(page) };
}

/** Unmounts the view. Leaving the page would end its process, because of its opener policy. */
async function clearTab({ page }: Tab): Promise<void> {
  for (const event of ['pageerror', 'console', 'request', 'response']) page.removeAllListeners(event);
  await page.evaluate('pageTools.leaveView()');
  await page.setViewportSize(DESKTOP);
}

/** Loads `url` in a tab with empty storage. Skips the test without Chromium. */
export async function visit(
  url: string,
  use: (visit: Visit) => Promise<void>,
  { isThorough = PICTURES !== undefined, reusesPage = false }: VisitOptions = {},
): Promise<void> {
  const executablePath = requireBinaries([BROWSER])?.[BROWSER];
  if (executablePath === undefined) return;
  const tab = spareTab ?? (await openTab(executablePath));
  spareTab = undefined;
  const { page, devtools } = tab;
  const problems: string[] = [];
  page.on('pageerror', (error) => problems.push(`uncaught: ${error.stack}`));
  page.on('console', (message) => {
    // Violations of the policy arrive here. So does each error status, which is a normal answer of REST.
    const isRest = message.text().startsWith('Failed to load') && message.location().url.includes('/v1/');
    if (message.type() === 'error' && !isRest) problems.push(`console: ${message.text()}`);
  });
  // The last visit's page polls its own node until it is replaced.
  const origins = [url, page.url()].filter((one) => one.startsWith('http')).map((one) => new URL(one).origin);
  page.on('request', (request) => {
    if (!origins.includes(new URL(request.url()).origin)) problems.push(`requested ${request.url()}`);
  });

  const examine = async (name: string): Promise<void> => {
    // Unlike the `eval` of `page.evaluate`, this reuses the code that was compiled for an earlier page.
    if (!(await page.evaluate('"axe" in window')))
      await devtools.send('Runtime.evaluate', { expression: AXE });
    const found = await page.evaluate<string[]>(`// axe-core
      axe.run({ resultTypes: ['violations'], preload: false }).then(({ violations }) => [
        ...violations.flatMap(({ id, nodes }) => nodes.map((node) => id + ' ' + node.html + node.failureSummary)),
        ...(document.documentElement.scrollWidth > innerWidth ? ['the page scrolls sideways'] : []),
      ])`);
    problems.push(...found.map((one) => `${name}: ${one}`));
    if (PICTURES === undefined) return;
    mkdirSync(PICTURES, { recursive: true });
    await page.screenshot({ path: join(PICTURES, `${name.replace(/\W+/g, '_')}.png`), caret: 'initial' });
  };
  const check = async (name: string): Promise<void> => {
    await examine(`${name} light`);
    if (isThorough) await examineVariants(name);
  };
  const examineVariants = async (name: string): Promise<void> => {
    await page.emulateMedia({ colorScheme: 'dark' });
    await examine(`${name} dark`);
    await page.emulateMedia({ colorScheme: 'light' });
    await page.setViewportSize(PHONE);
    await examine(`${name} phone`);
    await page.setViewportSize(DESKTOP);
  };
  const press = async (name: string): Promise<void> => {
    const dialogs = page.locator('dialog[open]');
    const scope = (await dialogs.count()) > 0 ? dialogs.last() : page;
    await scope.getByRole('button', { name, exact: true }).click();
  };
  try {
    if (reusesPage && page.url() === `${url}#/reusable`) await page.goto(`${url}#/`);
    // The answer is null if only the fragment has changed.
    else if ((await page.goto(url)) === null) await page.reload();
    await use({
      page,
      check,
      press,
      poll: () => page.evaluate('pageTools.pollNow()'),
      go: async (route) => void (await page.goto(`${url}#/${route}`)),
      see: (text) => page.getByText(text).filter({ visible: true }).first().waitFor(),
      async logIn(user, password) {
        const dialog = page.getByRole('dialog', { name: 'Log in' });
        await dialog.getByLabel('User').fill(user);
        await dialog.getByLabel('Password').fill(password);
        await page.keyboard.press('Enter');
        await dialog.waitFor({ state: 'detached' });
      },
    });
    if (problems.length > 0) throw new Error(problems.splice(0).join('\n'));
    await clearTab(tab);
    spareTab = tab;
  } catch (error) {
    const shown = (await page.locator('body').ariaSnapshot()).slice(0, 2_000);
    throw new Error(
      [error instanceof Error ? error.stack : error, ...problems, `the page shows: ${shown}`].join('\n'),
    );
  } finally {
    if (spareTab !== tab) await page.context().close();
  }
}
