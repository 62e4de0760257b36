/**
 * Writes the pages of the API reference from the declaration files. Their `ts` blocks are examples, which
 * tests run.
 *
 * Invariant: a declaration stands on one page, and the others link to it.
 */
import { posix } from 'node:path';
import { fileURLToPath } from 'node:url';
import { type Declaration, type Documented, documentedIn, exportsOf, resolve } from './declarations.ts';
import { API_PAGES, type ApiPage, ENTRY_POINTS, MAIN_PAGE } from './entry_points.ts';

const MEMBER = /^(?:readonly )?(\w+)/;
const GENERATED = '<!-- `npm run docs` generates this page from the type declarations. -->';
const TAGS: Readonly<Record<string, string>> = {
  throws: 'Throws',
  param: 'Parameter',
};
/** The files whose types are shown wherever a declaration names them, although they are not exported. */
const PUBLIC_TYPES = /client[\\/]types[\\/](?!channel|seen_revisions)/;

interface Placed extends Declaration {
  readonly page: ApiPage;
}

const sourceFile = (name: string): string =>
  fileURLToPath(new URL(`../../src/${name}.d.ts`, import.meta.url));
const isValue = ({ code }: Documented): boolean => code.startsWith('export declare ');
const idOf = ({ file, declaredName }: Declaration): string => `${file}#${declaredName}`;
const byName = (a: Documented, b: Documented): number => (a.name < b.name ? -1 : 1);
const storeType = (): Declaration => resolve(sourceFile('client/types/store_types'), 'Store')!;
export const exportedBy = (entry: string): Declaration[] => exportsOf(sourceFile(ENTRY_POINTS[entry]!));

export function storeMembers(): Documented[] {
  return documentedIn(storeType().code.split('\n').slice(1, -1).join('\n').replace(/^ {4}/gm, ''), MEMBER);
}

/** Leaves out the members that only a class and its base class call. */
const publicCode = (code: string): string => code.replace(/^ *(#private;|(private|protected) .*)\n/gm, '');

/** The project's declarations that a piece of code names. */
function namedIn(code: string, file: string): Declaration[] {
  const withoutComments = publicCode(code).replace(/\/\*\*[\s\S]*?\*\//g, '');
  return [...new Set(withoutComments.match(/\b[A-Z][a-z]\w+/g))].flatMap((name) => resolve(file, name) ?? []);
}

/** Returns the types that the exports of these entry points name, and that none of them exports. */
export function unexportedTypes(entries: readonly string[]): Declaration[] {
  const exported = new Map(entries.flatMap(exportedBy).map((one) => [idOf(one), one]));
  const named = [...exported.values()].flatMap(({ code, file }) => namedIn(code, file));
  const distinct = new Map(named.map((one) => [idOf(one), one]));
  return [...distinct.values()].filter((one) => !exported.has(idOf(one)));
}

/**
 * A helper computes a type for the compiler, and tells a reader nothing: a generic alias that no entry point
 * exports, or a declaration marked `@hidden`.
 */
const isHelper = (one: Declaration, isExported: boolean): boolean =>
  one.comment.includes('@hidden') || (!isExported && /^(export )?type \w+</.test(one.code));

/** Adds the types that the declarations name, if they lie in the same file or among the public types. */
function withNamedTypes(exported: readonly Declaration[]): Declaration[] {
  const all = new Map(exported.map((one) => [idOf(one), one]));
  for (const { code, file } of all.values())
    for (const found of namedIn(code, file))
      if (!all.has(idOf(found)) && !isValue(found) && (found.file === file || PUBLIC_TYPES.test(found.file)))
        all.set(idOf(found), found);
  return [...all.values()].filter((one) => !isHelper(one, exported.includes(one)));
}

/** Gives each declaration the first page of its first entry point that takes its file or its name. */
function placeAll(): Map<string, Placed> {
  const placed = new Map<string, Placed>();
  for (const entry of Object.keys(ENTRY_POINTS)) {
    const pages = API_PAGES.filter(({ entries }) => entries.includes(entry));
    for (const one of withNamedTypes(exportedBy(entry))) {
      if (placed.has(idOf(one))) continue;
      const isMain =
        pages.includes(MAIN_PAGE) &&
        (one.name === 'Store' || /^export declare (function|const)/.test(one.code));
      const byFile = pages.find(
        ({ files, names }) => names?.includes(one.name) || files?.test(one.file.replaceAll('\\', '/')),
      );
      const page = isMain && !byFile?.holdsFunctions ? MAIN_PAGE : (byFile ?? pages.at(-1)!);
      // Two files may declare the same private type.
      const twin = [...placed.values()].find((other) => other.name === one.name && other.code === one.code);
      placed.set(idOf(one), twin ?? { ...one, page });
    }
  }
  return placed;
}

const pathFrom = (from: ApiPage, to: ApiPage): string =>
  from === to ? '' : posix.relative(posix.dirname(from.path), to.path);

function codeBlock(code: string): string {
  const shown = publicCode(code)
    .replace(/^(export )?(declare )?/gm, '')
    .replace(/ +$/gm, '');
  return `\`\`\`typescript\n${shown.replace(/^( {4})+/gm, (indent) => indent.slice(indent.length / 2))}\n\`\`\``;
}

class PageWriter {
  readonly #page: ApiPage;
  readonly #placed: ReadonlyMap<string, Placed>;

  constructor(page: ApiPage, placed: ReadonlyMap<string, Placed>) {
    this.#page = page;
    this.#placed = placed;
  }

  text(): string {
    const page = this.#page;
    const own = [...new Set(this.#placed.values())].filter((one) => one.page === page).sort(byName);
    const group = (title: string, declarations: readonly Declaration[]): string[] =>
      declarations.length === 0
        ? []
        : [`## ${title}`, ...declarations.map((one) => this.#section(one, one.name))];
    const parts = [
      `# ${page.title}`,
      GENERATED,
      page.introduction,
      page === MAIN_PAGE ? this.#contents() : this.#exportsElsewhere(),
      ...group(
        page === MAIN_PAGE ? 'Functions and constants' : 'Functions, classes and constants',
        own.filter(isValue),
      ),
      ...(page === MAIN_PAGE
        ? this.#store()
        : group(
            'Types',
            own.filter((one) => !isValue(one)),
          )),
    ];
    return `${parts.filter(Boolean).join('\n\n')}\n`;
  }

  #contents(): string {
    const others = API_PAGES.filter((page) => page !== MAIN_PAGE);
    return others.map((page) => `- [${page.title}](${pathFrom(MAIN_PAGE, page)})`).join('\n');
  }

  /** Lists what the page's own entry points export and another page shows. */
  #exportsElsewhere(): string {
    const exported = this.#page.entries.filter((entry) => entry !== 'kvorum').flatMap(exportedBy);
    const elsewhere = exported.filter(
      (one) => (this.#placed.get(idOf(one))?.page ?? this.#page) !== this.#page,
    );
    if (elsewhere.length === 0) return '';
    const [values, types] = [elsewhere.filter(isValue), elsewhere.filter((one) => !isValue(one))];
    const links = [...this.#links(values), ...this.#links(types)];
    return `## Exports shared with \`kvorum\`\n\n${links.map((link) => `- ${link}`).join('\n')}`;
  }

  #store(): string[] {
    const store = storeType();
    const members = storeMembers().map((one) => this.#section({ ...store, ...one }, `store.${one.name}`));
    return ['## Store', store.comment, ...members];
  }

  #links(declarations: readonly Declaration[]): string[] {
    const targets = new Set(declarations.flatMap((one) => this.#placed.get(idOf(one)) ?? []));
    return [...targets]
      .sort(byName)
      .map((one) => `[\`${one.name}\`](${pathFrom(this.#page, one.page)}#${this.#anchorOf(one)})`);
  }

  /** GitHub numbers the type `Queue`, whose heading follows that of the function `queue`. */
  #anchorOf(target: Placed): string {
    const anchor = target.name.toLowerCase();
    const isRepeated = [...this.#placed.values()].some(
      (one) => one.page === target.page && isValue(one) && one.name.toLowerCase() === anchor,
    );
    return isRepeated && !isValue(target) ? `${anchor}-1` : anchor;
  }

  #section(declaration: Declaration, heading: string): string {
    const { comment, code, file } = declaration;
    const [text = '', example] = comment.split(/^@example\n/m);
    const prose = text.replace(/^@(throws|param)/gm, (_, tag: string) => `\n${TAGS[tag]}`).trim();
    const named = namedIn(code, file).filter((one) => idOf(one) !== idOf(declaration));
    const publicName = (name: string): string => {
      const one = named.find(({ declaredName }) => declaredName === name);
      return (one && this.#placed.get(idOf(one))?.name) ?? name;
    };
    const links = this.#links(named);
    const parts = [
      `### ${heading}`,
      codeBlock(code.replace(/\b[A-Z][a-z]\w+/g, publicName)),
      prose,
      example && `\`\`\`ts\n${example}\n\`\`\``,
      links.length > 0 && `See ${links.join(', ')}.`,
    ];
    return parts.filter(Boolean).join('\n\n');
  }
}

/** Returns a function for each page, by its path. */
export function apiPages(): Record<string, () => string> {
  let placed: Map<string, Placed> | undefined;
  const textOf = (page: ApiPage): string => {
    placed ??= placeAll();
    return new PageWriter(page, placed).text();
  };
  return Object.fromEntries(API_PAGES.map((page) => [page.path, () => textOf(page)]));
}
