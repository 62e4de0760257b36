/**
 * Reads the declaration files that the compiler writes. TypeDoc needs the compiler API of TypeScript 6 or
 * earlier, and these files are regular enough to do without.
 *
 * Invariant: a top-level statement starts in column 0, and everything within it is indented or closes it,
 * except the members of a union that have comments.
 */
import { readFileSync } from 'node:fs';
import { dirname, join } from 'node:path';

export interface Documented {
  readonly name: string;
  /** The doc comment, without its markers. */
  readonly comment: string;
  /** With all its overloads. */
  readonly code: string;
}

export interface Declaration extends Documented {
  readonly file: string;
  /** The name in `file`, which an export may change. */
  readonly declaredName: string;
}

const STATEMENT = /^(?:export )?(?:declare )?(?:interface|type|class|function|const) (\w+)/;
const LISTED_NAMES = /^(import|export) (?:type )?\{(.*)\}(?: from '(\..*)')?;$/gm;
const ALL_NAMES = /^export (?:type )?\* from '(\..*)';$/gm;
const COMMENT = String.raw`/\*\*((?:(?!\*/)[\s\S])*)\*/\n`;
const FURTHER_LINE = String.raw`\n(?:/\*\*(?:(?!\*/)[\s\S])*\*/\n)?[ {})\]>].*`;
const DOCUMENTED = new RegExp(String.raw`^(?:${COMMENT})?([\w[].*(?:${FURTHER_LINE})*)`, 'gm');

/** Splits unindented statements or members, and merges the overloads of a name. */
export function documentedIn(text: string, start: RegExp): Documented[] {
  const found = new Map<string, Documented>();
  for (const [, comment = '', code = ''] of text.matchAll(DOCUMENTED)) {
    const name = start.exec(code)?.[1];
    if (name === undefined) continue;
    const earlier = found.get(name);
    found.set(name, {
      name,
      comment: earlier?.comment || comment.replace(/^ ?\*? ?/gm, '').trim(),
      code: earlier === undefined ? code : `${earlier.code}\n${code}`,
    });
  }
  return [...found.values()];
}

const fileOf = (from: string, specifier: string): string =>
  join(dirname(from), specifier.replace(/\.ts$/, '.d.ts'));

/** The names in a file's `import { ... }` or `export { ... }` statements, with or without `from`. */
function listedIn(file: string, keyword: string): { name: string; original: string; file: string }[] {
  return [...readFileSync(file, 'utf8').matchAll(LISTED_NAMES)]
    .filter((match) => match[1] === keyword)
    .flatMap(([, , names = '', from]) =>
      names.split(',').flatMap((entry) => {
        const [, original, name = original] = /(\w+)(?: as (\w+))?\s*$/.exec(entry) ?? [];
        return original && name ? [{ name, original, file: from ? fileOf(file, from) : file }] : [];
      }),
    );
}

/** The compiler drops the blank line after a file's opening comment, which would describe a declaration. */
function withoutHeader(file: string): string {
  const source = readFileSync(file.replace(/^(.*[\\/])build[\\/](src[\\/].*)\.d\.ts$/, '$1$2.ts'), 'utf8');
  const header = new RegExp(`^${COMMENT}`).exec(source)?.[0] ?? '';
  const text = readFileSync(file, 'utf8');
  return text.startsWith(header) ? text.slice(header.length) : text;
}

const declaredByFile = new Map<string, readonly Declaration[]>();

function declaredIn(file: string): readonly Declaration[] {
  const declared =
    declaredByFile.get(file) ??
    documentedIn(withoutHeader(file), STATEMENT).map((one) => ({ ...one, file, declaredName: one.name }));
  declaredByFile.set(file, declared);
  return declared;
}

/** Finds what a name means in a file. A constant of type `typeof f` gets the signatures of `f`. */
export function resolve(file: string, name: string): Declaration | undefined {
  const own = declaredIn(file).find((one) => one.name === name);
  if (own !== undefined) {
    const alias = /const \w+: typeof (\w+);$/.exec(own.code)?.[1];
    return (alias && resolve(file, alias)) || own;
  }
  const listed = [...listedIn(file, 'import'), ...listedIn(file, 'export')].find(
    (one) => one.name === name && one.file !== file,
  );
  return listed && resolve(listed.file, listed.original);
}

/** @throws Error if an exported name has no declaration */
export function exportsOf(file: string): Declaration[] {
  const listed = listedIn(file, 'export').map(({ name, original, file: from }) => {
    const found = resolve(from, original);
    if (found === undefined) throw new Error(`${from} does not declare ${original}`);
    return { ...found, name, code: found.code.replace(found.name, name) };
  });
  const all = [...readFileSync(file, 'utf8').matchAll(ALL_NAMES)].flatMap(([, from = '']) =>
    exportsOf(fileOf(file, from)),
  );
  return [...declaredIn(file).filter(({ code }) => code.startsWith('export ')), ...listed, ...all];
}
