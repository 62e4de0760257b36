/**
 * Minifies a chunk that esbuild has written as an ES module. Node then compiles it in two thirds of the time,
 * mostly thanks to short names of local variables. Users' bundlers lose the comments that mark pure calls.
 *
 * Invariant: top-level functions, classes and their methods keep their names, so stack traces stay readable.
 * esbuild's own `keepNames` sets them at run time, which costs what minifying gains. But esbuild keeps the
 * top-level names of a script, and all public members, so this presents the chunk as such a script.
 */
import { transform } from 'esbuild';

const IMPORT_OR_EXPORT = /^(?:import [^;]*"|export \{[^;]*\});\n/gm;
/** How esbuild writes a class that refers to itself. */
const NAMED_CLASS = /^var (\w+) = (class (_\w+) [\s\S]*?^\});$/gm;
/** Also matches a private field that holds a function. The other private fields get short names. */
const PRIVATE_METHOD = /#\w+(?=\(| = (?:async )?\()/g;
/** Letters that the code does not contain. */
const HASH = /\u01C2|\\u01C2/g;
const IMPORT_META = /\u01C1|\\u01C1/g;

export async function minifyChunk(source: string, target: string): Promise<string> {
  const [lost] = source.match(/webpackIgnore/) ?? source.match(HASH) ?? source.match(IMPORT_META) ?? [];
  if (lost !== undefined)
    throw new Error(`cannot minify a chunk that contains ${lost}: load that module with import()`);
  const methods = new Set(source.match(PRIVATE_METHOD));
  const script = source
    .replace(IMPORT_OR_EXPORT, '')
    .replace(NAMED_CLASS, '$2\nvar $1 = $3;')
    .replace(/(?<![\\"'`])#\w+/g, (name) => (methods.has(name) ? `\u01C2${name.slice(1)}` : name))
    .replaceAll('import.meta', '\u01C1');
  // Node prints the whole line of an uncaught error.
  const { code } = await transform(`"use strict";${script}`, { minify: true, target, lineLimit: 200 });
  const links = source.match(IMPORT_OR_EXPORT) ?? [];
  return (
    links.map((line) => `${line.replace(/\s+/g, ' ')}\n`).join('') +
    code.replace(HASH, '#').replace(IMPORT_META, 'import.meta')
  );
}
