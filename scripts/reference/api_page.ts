/** Writes the API reference from the declaration files. Its `ts` blocks are examples, which tests run. */
import { fileURLToPath } from 'node:url';
import { type Declaration, type Documented, documentedIn, exportsOf, resolve } from './declarations.ts';

const ENTRIES = {
  kvorum: 'index',
  'kvorum/collections': 'layers/collections',
  'kvorum/queue': 'layers/queue',
  'kvorum/limiter': 'layers/limiter',
  'kvorum/mirror': 'layers/mirror',
  'kvorum/otel': 'otel',
  'kvorum/sim': 'sim',
};
const MEMBER = /^(?:readonly )?(\w+)/;
const INTRODUCTION = `# API reference

<!-- \`npm run docs\` generates this page from the type declarations. -->

\`kvorum\` exports the store, and the other entry points have sections of their own; for the adapters, see their [guide](../guide/adapters.md).
\`kvorum/client\` exports \`connect\`, the codecs and their types, and \`kvorum/readers\` exports \`attachReader\`.
The examples use a \`store\` from [\`open\`](#open) or [\`connect\`](#connect).
Errors are [\`KvError\`s](errors.md).`;

const entryFile = (name: string): string => fileURLToPath(new URL(`../../src/${name}.d.ts`, import.meta.url));
const isValue = ({ code }: Documented): boolean => code.startsWith('export declare ');

export function storeMembers(): Documented[] {
  const { code } = resolve(entryFile('client/types/store_types'), 'Store')!;
  return documentedIn(code.split('\n').slice(1, -1).join('\n').replace(/^ {4}/gm, ''), MEMBER);
}

function codeBlock(code: string): string {
  const shown = code.replace(/^(export )?(declare )?/gm, '').replace(/^ *(#private;|private .*)\n/gm, '');
  return `\`\`\`typescript\n${shown.replace(/^( {4})+/gm, (indent) => indent.slice(indent.length / 2))}\n\`\`\``;
}

function section({ comment, code }: Documented, heading: string): string {
  const [text = '', example] = comment.split(/^@example\n/m);
  const prose = text.replace(/^@(throws|deprecated|param)/gm, (_, tag: string) => `\n${TAGS[tag]}`).trim();
  const parts = [heading, codeBlock(code), prose, example && `\`\`\`ts\n${example}\n\`\`\``];
  return parts.filter(Boolean).join('\n\n');
}

const TAGS: Readonly<Record<string, string>> = {
  throws: 'Throws',
  deprecated: 'Deprecated.',
  param: 'Parameter',
};

/**
 * Adds the types that the declarations name, as far as they lie in the same file or among the public types.
 */
function withNamedTypes(exported: readonly Declaration[]): Declaration[] {
  const all = new Map(exported.map((one) => [one.name, one]));
  for (const { code, file } of all.values()) {
    for (const name of new Set(code.replace(/\/\*\*[\s\S]*?\*\//g, '').match(/\b[A-Z][a-z]\w+/g))) {
      const found = all.has(name) ? undefined : resolve(file, name);
      if (
        found !== undefined &&
        !isValue(found) &&
        (found.file === file || found.file.includes('client/types'))
      )
        all.set(name, found);
    }
  }
  return [...all.values()];
}

export function apiPage(): string {
  const parts = [INTRODUCTION];
  const shown = new Set(['Store']);
  const add = (title: string, declarations: readonly Declaration[]): void => {
    const added = declarations
      .filter(({ name }) => !shown.has(name))
      .sort((a, b) => (a.name < b.name ? -1 : 1));
    for (const { name } of added) shown.add(name);
    parts.push(`## ${title}`, ...added.map((one) => section(one, `### ${one.name}`)));
  };
  for (const [entry, name] of Object.entries(ENTRIES)) {
    const declarations = withNamedTypes(exportsOf(entryFile(name)));
    if (entry === 'kvorum') {
      add(
        'Functions and constants',
        declarations.filter((one) => isValue(one) && !/^export declare class/.test(one.code)),
      );
      const members = storeMembers().map((one) => section(one, `### store.${one.name}`));
      parts.push('## Store', declarations.find((one) => one.name === 'Store')!.comment, ...members);
    }
    add(entry === 'kvorum' ? 'Types' : entry, declarations);
  }
  return `${parts.join('\n\n')}\n`;
}
