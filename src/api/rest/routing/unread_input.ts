/**
 * Checks the parts of a request that its route does not read: other query parameters, conditional headers and
 * a body. Otherwise a route would drop them and answer as if it had honoured them.
 */
import { KnownOptions } from '../../../client/requests/known_options.ts';
import { invalidArgument } from '../../../foundation/errors.ts';
import { isObject } from '../../../foundation/is_object.ts';
import type { HttpRequest } from '../../http/exchange.ts';

/** Headers that make a request conditional or partial. */
const RESTRICTING_HEADERS = ['if-match', 'content-range'];
/** A read may ignore these and send its whole answer. */
const RESTRICTING_WRITE_HEADERS = [...RESTRICTING_HEADERS, 'if-none-match', 'if-unmodified-since'];
/** Bounds the work for a body that is of no use. */
const MAX_EXAMINED_BYTES = 16 * 1024;
const ENCODED_BYTES = /(?:%[0-9a-f]{2})+/gi;
const NOT_ASCII = /[^\0-\x7f]/;

export interface RouteInput {
  readonly method: string;
  readonly path: string;
  readonly query: readonly string[];
  readonly headers: readonly string[];
  readonly readsBody: boolean;
}

export class UnreadInput {
  readonly #call: string;
  readonly #query: KnownOptions;
  readonly #body: KnownOptions | undefined;
  readonly #refusedHeaders: readonly string[];

  constructor({ method, path, query, headers, readsBody }: RouteInput) {
    this.#call = `${method} ${path}`;
    this.#query = new KnownOptions(this.#call, query);
    this.#body = readsBody ? undefined : new KnownOptions(`the body of ${this.#call}`, []);
    const restricting =
      method === 'GET' || method === 'HEAD' ? RESTRICTING_HEADERS : RESTRICTING_WRITE_HEADERS;
    this.#refusedHeaders = restricting.filter((name) => !headers.includes(name));
  }

  /** @throws KvError INVALID_ARGUMENT */
  check(request: HttpRequest, strict: boolean | undefined): void {
    const { path, query, search, body } = request;
    if (NOT_ASCII.test(path) || (search !== undefined && NOT_ASCII.test(search)))
      throw invalidArgument('the URL has characters beyond ASCII: percent-encode them as UTF-8');
    for (const [name, value] of query) {
      this.#query.checkName(name, value, strict);
      if (!this.#query.names.includes(name)) continue;
      if (value !== query.get(name)) throw invalidArgument(`${name} is given twice, with different values`);
      // The parser replaces invalid bytes, so different keys would become one.
      if (value.includes('\ufffd') && !isPercentEncodedUtf8(search ?? ''))
        throw invalidArgument(`${name} is not percent-encoded UTF-8; ${name}Base64 takes any bytes`);
    }
    for (const name of this.#refusedHeaders)
      if (request.header(name) !== undefined) throw invalidArgument(`${this.#call} takes no ${name} header`);
    if (this.#body === undefined || body.length === 0) return;
    for (const [name, value] of fieldsOf(body.toString('utf8', 0, MAX_EXAMINED_BYTES)))
      this.#body.checkName(name, value, strict);
  }
}

function isPercentEncodedUtf8(search: string): boolean {
  try {
    search.replace(ENCODED_BYTES, decodeURIComponent);
    return true;
  } catch {
    // The caller reports the parameter.
    return false;
  }
}

/** Returns the fields of a JSON object or a form. Any other text counts as one field. */
function fieldsOf(text: string): Iterable<readonly [string, unknown]> {
  if (/^[\w-]+=/.test(text)) return new URLSearchParams(text);
  try {
    const json: unknown = JSON.parse(text);
    if (isObject(json)) return Object.entries(json);
  } catch {
    // The text is no JSON.
  }
  return [['content', text]];
}
