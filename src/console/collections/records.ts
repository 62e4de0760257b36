/** How the records of a collection are shown and sought (docs/internals/formats/collection.md). */
import { type Key, keyOfParts, parseKey } from '../bytes.ts';
import { JSON_TOKEN, jsonProblem } from '../value_formats.ts';

/** Parsing twenty larger records would pause the page. */
const MAX_PARSED_LENGTH = 16 * 1024;

/** Returns the source of each field, so that no number is rounded. Undefined unless it is a small object. */
export function fieldsOf(json: string): Map<string, string> | undefined {
  if (json.length > MAX_PARSED_LENGTH || !/^\s*\{/.test(json) || jsonProblem(json) !== undefined)
    return undefined;
  const fields = new Map<string, string>();
  let [depth, field] = [0, [] as string[]];
  for (const token of json.match(JSON_TOKEN)!) {
    if (token === '}' || token === ']') depth--;
    if (depth > 1 || (depth === 1 && token !== ',')) field.push(token);
    else if (field.length > 0) {
      fields.set(JSON.parse(field[0]!), field.slice(2).join(''));
      field = [];
    }
    if (token === '{' || token === '[') depth++;
  }
  return fields.get('$kvorum') === '"rich/1"' ? fieldsOf(fields.get('json') ?? '') : fields;
}

/**
 * Returns the encodings to search for. Input that parses as tuple parts, such as `42` or `"ann", true`, is
 * tried as those first. Any input is also tried as one string.
 */
export function readingsOf(typed: string): Key[] {
  if (typed === '') return [''];
  const asText = keyOfParts(typed);
  try {
    const parts = parseKey(`[${typed}]`);
    // Text that is no tuple is returned as it is.
    return parts.startsWith('[') ? [asText] : [parts, asText];
  } catch {
    // It has quotes, but is no list of parts.
    return [asText];
  }
}
