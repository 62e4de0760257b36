/** Parses stored values that should be JSON, although any user may have written other bytes there. */
import { utf8Slice } from './byte_views.ts';

const parsePlain = (json: string): unknown => JSON.parse(json);

/** Returns undefined for bytes that are no JSON. */
export function tryParseJson(
  bytes: Uint8Array,
  parse: (json: string, bytes: Uint8Array) => unknown = parsePlain,
): unknown {
  try {
    return parse(utf8Slice.call(bytes, 0, bytes.length), bytes);
  } catch {
    // The caller uses defaults, or reports the value as damaged.
    return undefined;
  }
}
