/**
 * Decides about the keys of a log in a restore of a prefix, where their TTLs do not tell what has ended.
 * REQUIRES: the changes come in the order of their keys, in which a log's alarms are last.
 */
import type { Store } from '../client/types/store_types.ts';
import { tryParseJson } from '../foundation/encoding/stored_json.ts';
import { stringParts } from '../foundation/encoding/tuple_layout.ts';
import { headOf } from '../layer_rules/log/log_head.ts';
import { LOG_ALARM, LOG_ENTRIES, logOf } from '../layer_rules/log/log_keys.ts';
import { partsOfText } from '../layer_rules/queue/job_keys.ts';
import type { ChangeKind, KeyChange } from './key_change.ts';

export class LogChanges {
  readonly #store: Store;
  readonly #isReverted: (kind: ChangeKind) => boolean;
  #lastReverted: Uint8Array | undefined;
  /** Of the log whose entries are passing. */
  #ended: { readonly log: string; readonly gone: string } | undefined;

  constructor(store: Store, isReverted: (kind: ChangeKind) => boolean) {
    this.#store = store;
    this.#isReverted = isReverted;
  }

  async corrected(change: KeyChange): Promise<KeyChange> {
    const kind = change.key.at(-1) === 0 ? await this.#kindOf(change) : change.kind;
    if (this.#isReverted(kind)) this.#lastReverted = change.key;
    return kind === change.kind ? change : { ...change, kind };
  }

  async #kindOf({ kind, key, past, present }: KeyChange): Promise<ChangeKind> {
    const alarmed = logOf(key, LOG_ALARM);
    if (alarmed !== undefined) {
      const isRestored = this.#lastReverted && textOf(this.#lastReverted).startsWith(alarmed);
      // Alarms come and go by themselves. One too many does no harm, but without any, no entry would end.
      if (!isRestored) return present ? 'same' : 'ended';
      return past === undefined ? kind : present ? 'changed' : 'missing';
    }
    // Only a restore that reverts the head can bring back what it counts as ended.
    const log = kind === 'missing' && !this.#isReverted('changed') ? logOf(key, LOG_ENTRIES) : undefined;
    if (log === undefined) return kind;
    if (this.#ended?.log !== log) {
      const head = await this.#store.get(Buffer.from(log + stringParts(['head']), 'latin1'));
      this.#ended = { log, gone: headOf(head && tryParseJson(head)).gone };
    }
    const position = partsOfText(textOf(key).slice(log.length)).slice(1).join('-');
    return position <= this.#ended.gone ? 'ended' : kind;
  }
}

const textOf = (key: Uint8Array): string => Buffer.from(key).toString('latin1');
