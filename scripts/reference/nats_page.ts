/** Writes the reference of the JSON calls over NATS, from the schemas that validate them. */
import { readFileSync } from 'node:fs';
import * as z from 'zod';
import { JSON_CALLS, ROUTE_BY_CALL } from '../../src/api/nats/json_calls.ts';
import { WATCH_ROUTE } from '../../src/api/rest/routes/watch_route.ts';
import { COMPONENTS, Entry } from '../../src/api/rest/routing/components.ts';
import { JSON_TYPE, type Route } from '../../src/api/rest/routing/route.ts';
import { markdownTable } from '../../src/cli/config/reference_pages.ts';
import { subjectsOf } from '../../src/foundation/nats/subjects.ts';

type Schema = z.core.JSONSchema.JSONSchema;

/** The page's text up to this line is edited in place. */
const MARKER = '<!-- `npm run docs` generates the rest of this page from the schemas. -->';
const PAGE = new URL('../../../docs/reference/nats.md', import.meta.url);

/** Replacements for descriptions that hold only for HTTP. */
const SUMMARIES: Readonly<Record<string, string>> = {
  get: 'Reads a key, or fails with `NOT_FOUND`. Without a key, it is the same as `scan`.',
  scan: 'Lists keys in order, a page at a time.',
  put: 'Stores the value of a key.',
  authenticate: 'Issues a token for the credentials in the `Authorization` header.',
};
const MEANINGS: Readonly<Record<string, string>> = {
  name: 'The name of the lock or election.',
  wait: "Maximum time to wait, which should be below the client's timeout. Default: 0.",
  keepTypes: 'The value is plain JSON, which takes the types of the rich value that it replaces.',
};
/** `get` and `scan` share a route, and each has no use for some of its fields. */
const UNUSED_FIELDS: Readonly<Record<string, RegExp>> = {
  get: /^(prefix|start|end|limit|reverse|keysOnly|cursor)/,
  scan: /^key(Base64)?$/,
};

const code = (text: unknown): string => `\`${String(text)}\``;
const isSchema = (value: unknown): value is Schema => typeof value === 'object' && value !== null;
const sentencePerLine = (text: string): string => text.replaceAll('. ', '.\n');

class PageWriter {
  readonly #components = z.toJSONSchema(COMPONENTS, { io: 'input' }).schemas;
  /** The components that the page links to. */
  readonly #linked = new Set<string>();

  call(name: string): string[] {
    const route = ROUTE_BY_CALL.get(name) ?? WATCH_ROUTE;
    const rows = this.#rows(this.#requestOf(name, route), MEANINGS);
    const isConditional = 'if-match' in route.parameters.header && name !== 'scan';
    const headers = [
      ...(isConditional ? ['If-Match', 'If-None-Match'] : []),
      ...(route.isKeyed ? ['Idempotency-Key'] : []),
    ];
    const response = name === 'get' ? Entry : route.responses[0]?.content[JSON_TYPE];
    const lines = [
      `${code(subjectsOf('CLUSTER').call(name))}: ${sentencePerLine(SUMMARIES[name] ?? route.summary)}`,
      ...(headers.length > 0 ? [`Optional headers: ${headers.map(code).join(', ')}.`] : []),
      `Response: ${response === undefined ? 'a [stream](#streams)' : this.#typeOf({ $ref: idOf(response) })}.`,
    ];
    return [`### ${name}`, lines.join('\n'), ...table(rows)];
  }

  /** REQUIRES: all calls are written. */
  objects(): string[] {
    const sections = new Map<string, string[]>();
    // The set grows while it is iterated.
    for (const id of this.#linked) {
      const schema = this.#components[id]!;
      sections.set(id, [`### ${id} object`, schema.description ?? [], table(this.#rows(schema))].flat());
    }
    return [...sections.keys()].sort().flatMap((id) => sections.get(id)!);
  }

  #requestOf(name: string, { parameters: { path, query }, body, bytes }: Route): Schema {
    const parameters = Object.entries({ ...path, ...query }).filter(
      ([field]) => !UNUSED_FIELDS[name]?.test(field),
    );
    const { properties, required = [] } = z.toJSONSchema(z.object(Object.fromEntries(parameters)), {
      io: 'input',
    });
    const ofBody = body && this.#components[idOf(body)];
    const value: Schema = { type: 'string', description: `${bytes}. Default: empty.` };
    return {
      properties: { ...(bytes && { value, valueEncoding: {} }), ...properties, ...ofBody?.properties },
      required: [
        ...required,
        ...(ofBody?.required ?? []),
        ...(name === 'put' || name === 'delete' ? ['key'] : []),
      ],
    };
  }

  /** The members of a union share one table, in which each field names the members that have it. */
  #rows(schema: Schema, meanings: typeof MEANINGS = {}, path = ''): string[][] {
    if (schema.oneOf === undefined) return this.#fieldRows(schema, meanings, path);
    const merged = new Map<string, { readonly row: string[]; readonly tags: string[] }>();
    const allTags = schema.oneOf.map(({ properties: { type, ...properties } = {}, required = [] }) => {
      const tag = isSchema(type) ? code(type.const) : '';
      for (const row of this.#fieldRows({ properties, required }, meanings, path))
        merged.set(row.join(), { row, tags: [...(merged.get(row.join())?.tags ?? []), tag] });
      return tag;
    });
    return [
      [code(`${path}type`), 'string', `One of ${allTags.join(', ')}.`],
      ...[...merged.values()].map(({ row, tags }) => row.with(2, `For ${tags.join(', ')}. ${row[2]}`.trim())),
    ];
  }

  #fieldRows(
    { properties = {}, required = [] }: Schema,
    meanings: typeof MEANINGS,
    path: string,
  ): string[][] {
    const names = Object.keys(properties).sort(
      (a, b) => Number(required.includes(b)) - Number(required.includes(a)),
    );
    const binaryFormOf = (name: string) =>
      [`${name}Base64`, `${name}Encoding`].find((form) => form in properties);
    const binaryForms = names.map(binaryFormOf);
    return names.flatMap((name) => {
      const field = properties[name];
      if (!isSchema(field) || binaryForms.includes(name)) return [];
      const binaryForm = binaryFormOf(name);
      const meaning = [
        meanings[name] ?? field.description,
        field.default !== undefined && `Default: ${String(field.default)}.`,
        field['example'] !== undefined && `Example: ${code(field['example'])}.`,
        binaryForm && `Bytes: ${code(binaryForm)}.`,
      ];
      const label = code(`${path}${name}${required.includes(name) ? '' : '?'}`);
      const nested = isSchema(field.items)
        ? this.#rows(field.items, {}, `${path}${name}[].`)
        : this.#rows(field, {}, `${path}${name}.`);
      return [[label, this.#typeOf(field), meaning.filter(Boolean).join(' ')], ...nested];
    });
  }

  #typeOf({ $ref, items, enum: words, const: word, type = 'object', anyOf }: Schema): string {
    if ($ref !== undefined) {
      this.#linked.add($ref);
      return `[${$ref}](#${$ref.toLowerCase()}-object)`;
    }
    if (isSchema(items)) return `array of ${this.#typeOf(items)}`;
    if (anyOf !== undefined) return anyOf.map((member) => this.#typeOf(member)).join(' or ');
    return word === undefined ? (words?.map(code).join(', ') ?? [type].flat().join(' or ')) : code(word);
  }
}

function idOf(schema: z.ZodType): string {
  const id = COMPONENTS.get(schema)?.id;
  if (id === undefined) throw new TypeError('the schema of a body is not a registered component');
  return id;
}

const table = (rows: readonly string[][]): string[] =>
  rows.length === 0 ? [] : [markdownTable([['field', 'type', 'meaning'], ...rows])];

export function natsPage(): string {
  const [introduction, rest] = readFileSync(PAGE, 'utf8').split(MARKER);
  if (rest === undefined) throw new Error(`the NATS reference lacks the line ${MARKER}`);
  const writer = new PageWriter();
  const index = [...JSON_CALLS].map((name) => `[${name}](#${name})`).join(', ');
  const calls = [...JSON_CALLS].flatMap((name) => writer.call(name));
  return `${[introduction + MARKER, index, ...calls, '## Objects', ...writer.objects()].join('\n\n')}\n`;
}
