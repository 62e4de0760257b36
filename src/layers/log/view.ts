/** The view of a store that holds one log's keys (layer_rules/log/log_keys.ts). */
import { isRich, jsonCodec, refuseCustomCodec } from '../../client/codecs.ts';
import { type AnyStore, internalsOf } from '../../client/internals.ts';
import { storedKeyOf } from '../../client/requests/key_range.ts';
import { richCodec } from '../../client/rich_codec.ts';
import { NO_OPTIONS } from '../../client/store_core.ts';
import type { Store } from '../../client/types/store_types.ts';
import { hasCode, KvError } from '../../foundation/errors.ts';
import type { Operation } from '../../kv/model/command.ts';
import { NO_WRITE_ID } from '../../wire/commands/operation_codec.ts';

export const [COUNT_KEY, HEAD_KEY, RULES_KEY] = [['count'], ['head'], ['rules']];

export type LogView = Store<unknown, unknown, string>;

/** @throws KvError INVALID_ARGUMENT for a store whose codec the log would pass over */
export function viewOf(store: AnyStore, name: string): LogView {
  const { form } = internalsOf(store);
  refuseCustomCodec(form, `the log ${name}`);
  return store
    .withPrefix(['log', name])
    .withCodec(isRich(form) ? richCodec() : jsonCodec())
    .withTextKeys();
}

export const storedKeyIn = (view: LogView, parts: string[]): Uint8Array =>
  storedKeyOf(parts, internalsOf(view).limits);

/** Returns the revision of the write. REQUIRES: the caller has its turn in the order of writes. */
export async function writeTo(view: LogView, success: readonly Operation[]): Promise<number> {
  const { core } = internalsOf(view);
  const command = { type: 'txn', id: NO_WRITE_ID, compares: [], success, failure: [] } as const;
  try {
    return core.accept('txn', await core.write(command, NO_OPTIONS)).revision;
  } catch (error) {
    throw explained(error);
  }
}

/** A node of the previous release can say only that it does not know the alarm. */
export function explained(cause: unknown): unknown {
  if (!hasCode(cause, 'UNSUPPORTED') || !cause.message.includes('unknown operation')) return cause;
  const message = "a log's maxEntries and stored retention need feature level 7: upgrade every member";
  return new KvError('UNSUPPORTED', message, { cause });
}
