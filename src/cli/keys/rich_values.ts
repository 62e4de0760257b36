/**
 * How the key commands show and write rich values.
 *
 * In plain JSON, a date is ISO 8601 text (a day in UTC, or a time with its zone), a bigint is digits in
 * quotes, a set is an array, a map is an array of `[key, value]`, bytes are base64, and NaN and the
 * infinities are their names in quotes. An item that is added to a list takes the types of the others. A new
 * field, and a part that was set to null, have no type.
 *
 * Invariant: `get` into a pipe or file, and the field `value` of `--json`, have the stored bytes, which `put`
 * stores unchanged. So a copy by a script keeps every type.
 */
import { edited, plainBytes, plainView } from '../../client/plain_view.ts';
import type { AnyKey, Store } from '../../client/types/store_types.ts';
import { parseExact } from '../../foundation/encoding/json_numbers.ts';
import { invalidArgument, KvError, messageOf } from '../../foundation/errors.ts';
import { displayBytes, note, print } from '../terminal/output.ts';
import { shell } from '../terminal/shell_line.ts';

/** Only an object, an array or a string can be the plain JSON of a rich value. */
const MAY_BE_RICH = /^\s*[{["]/;

/** One damaged value must not end a list, so it is shown as it is stored. */
export function valueText(stored: Uint8Array, name: string): string {
  const { bytes, damage } = plainView(stored);
  if (damage !== undefined) note(`warning: ${name}: ${damage.message}`);
  return displayBytes(bytes);
}

/** The fields of `--json` for a value. */
export function valueJson(stored: Uint8Array | undefined): Record<string, unknown> {
  if (stored === undefined) return {};
  const { bytes, value, damage } = plainView(stored);
  const plain: unknown = value === undefined ? undefined : parseExact(displayBytes(bytes));
  return { value: displayBytes(stored), plain, damage: damage?.message };
}

/** @throws KvError INVALID_ARGUMENT if the wrapper contradicts its content, unless the bytes are asked for */
export function printValue(stored: Uint8Array, { plain }: { readonly plain?: boolean }): void {
  if (process.stdout.isTTY || shell.line !== undefined) print(displayBytes(plainBytes(stored)));
  else if (plain) process.stdout.write(plainBytes(stored));
  else {
    process.stdout.write(stored);
    const { value, damage } = plainView(stored);
    if (damage !== undefined) note(`warning: ${damage.message}`);
    else if (value !== undefined)
      note('this is the stored form, for a copy; to read or edit the value, add --plain');
  }
}

/**
 * Returns what `put` stores: JSON takes the types of the rich value that it replaces.
 * @throws KvError INVALID_ARGUMENT, or one of the store
 */
export async function withKeptTypes(
  store: Store,
  key: AnyKey,
  data: string | Uint8Array,
): Promise<Uint8Array> {
  const written = Buffer.from(data);
  if (!MAY_BE_RICH.test(written.toString('latin1', 0, 1024))) return written;
  const old = await store.get(key).catch((error: unknown) => {
    // A user who may only write has not seen the value, and replaces it whole.
    if (error instanceof KvError && error.code === 'PERMISSION_DENIED') return undefined;
    throw error;
  });
  try {
    const { bytes, losses } = edited(old, written);
    for (const loss of losses) note(`warning: ${loss}`);
    return bytes;
  } catch (error) {
    throw invalidArgument(
      `${messageOf(error)}; edit what "get --plain" prints, or store these bytes with --raw`,
    );
  }
}
