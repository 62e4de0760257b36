/** Tests every link and anchor in the Markdown files, and every mention of a page in code and deployments. */
import { readdirSync, statSync } from 'node:fs';
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import { test } from '../../support/suite.ts';
import { PAGES, pathsBelow, ROOT, textOf } from './blocks.ts';
import { anchorsOf, isBroken, linksOf, withoutBlocks } from './links.ts';

const FOLDERS = ['assembly', 'bench', 'deploy', 'docs', 'scripts', 'src', 'test', 'transports'];
/** Copies of earlier releases, and tests whose samples name pages that do not exist. */
const EXEMPT = /^test\/(releases\/(kept|programs)\/|support\/runner\/affected|system\/docs\/links)/;

const FILES = [...readdirSync(ROOT), ...FOLDERS.flatMap(pathsBelow)].filter(
  (path) => !EXEMPT.test(path) && statSync(join(ROOT, path)).isFile(),
);

function brokenIn(files: readonly string[], targetsOf: (file: string) => string[]): string[] {
  return files.flatMap((file) =>
    targetsOf(file)
      .filter((target) => isBroken(target))
      .map((target) => `${file}: ${target}`),
  );
}

test('reports a target when its page or its heading is missing', () => {
  const targets = ['README.md#kvorum', 'README.md#none', 'docs/none.md', 'docs/guide/'];
  assert.equal(
    targets.map((target) => isBroken(target)),
    [false, true, true, false],
  );
  assert.equal([...anchorsOf('# `a`: b\n```sh\n# c\n```\n## A b')], ['a-b', 'a-b-1']);
});

test('resolves every link in the Markdown files', () => {
  assert.equal(
    brokenIn(
      FILES.filter((path) => path.endsWith('.md')),
      linksOf,
    ),
    [],
  );
});

test('resolves every page that code, alerts and messages name', () => {
  const mentionsOf = (file: string): string[] => textOf(file).match(/\bdocs\/[\w/]+\.md(#[\w-]+)?/g) ?? [];
  // These name the pages of the previous release's manual.
  const current = FILES.filter(
    (path) => !/^test\/releases\/(example_settings|intended_breaks|types)\./.test(path),
  );
  assert.equal(
    brokenIn(
      current.filter((path) => /\.(ts|ya?ml|json|md|txt|service|tpl)$/.test(path)),
      mentionsOf,
    ),
    [],
  );
});

test('finds every source file that a page names', () => {
  const sourcesOf = (page: string): string[] =>
    textOf(page).match(/(?<=`)(src|assembly|transports|bench|test|scripts)\/[\w/.]+(\.ts|\/)(?=`)/g) ?? [];
  assert.equal(
    brokenIn(
      FILES.filter((path) => path.endsWith('.md') && path !== 'CHANGELOG.md'),
      sourcesOf,
    ),
    [],
  );
});

/** Returns the names of source files in the comments of a source, or in the prose of a page. */
function fileNamesIn(path: string, text: string): string[] {
  const prose = path.endsWith('.md')
    ? withoutBlocks(text)
    : (text.match(/^\s*(\/\/|\/?\*).*/gm) ?? []).join('\n');
  const names = prose.matchAll(
    /(?<![\w*/.-])(?:\.\.?\/)*((?:[\w-]+\/)*[a-z]\w*(?:\.slow)?(?:\.test)?\.tsx?)\b/g,
  );
  return Array.from(names, ([, name]) => name!);
}

test('finds a file for every name in a comment or a page', () => {
  assert.equal(fileNamesIn('a.ts', "/** As in kv/b.ts (../c.test.ts). */\nimport './d.ts';"), [
    'kv/b.ts',
    'c.test.ts',
  ]);
  const endings = new Set(
    FOLDERS.flatMap(pathsBelow).flatMap((path) =>
      path.split('/').map((_, at, parts) => parts.slice(at).join('/')),
    ),
  );
  const unknown = FILES.filter((path) => /\.(tsx?|md)$/.test(path)).flatMap((path) =>
    fileNamesIn(path, textOf(path))
      .filter((name) => !endings.has(name))
      .map((name) => `${path}: ${name}`),
  );
  assert.equal(unknown, []);
});

test('lists every page in the index, or in the page for contributors', () => {
  const listed = new Set([
    'README.md',
    'docs/README.md',
    ...['docs/README.md', 'CONTRIBUTING.md'].flatMap((page) =>
      linksOf(page).map((link) => link.split('#')[0]),
    ),
  ]);
  assert.equal(
    PAGES.filter((page) => !listed.has(page)),
    [],
  );
});

test.run();
