/** Reports the records that the rules of their collection have refused in an import or a restore. */

import { keyText } from '../client/requests/key_range.ts';
import { escapeJson } from '../foundation/observability/text_lines.ts';
import type { Loader } from '../layers/collections/loader.ts';
import { note } from './terminal/output.ts';

type Refusals = Pick<Loader, 'refused' | 'refusals'>;

const MAX_SHOWN = 20;

export function noteRefusals({ refused, refusals }: Refusals): void {
  if (refused === 0) return;
  for (const { error } of refusals.slice(0, MAX_SHOWN)) note(`refused: ${escapeJson(error.message)}`);
  const more = refused > MAX_SHOWN ? '; --json lists more of them' : '';
  note(`records left out because the indexes of their collection refuse them: ${refused}${more}`);
}

export function refusalsJson({ refused, refusals }: Refusals): object {
  const listed = refusals.map(({ item, error: { code, message } }) => ({
    key: keyText(item.key),
    code,
    message,
  }));
  return refused === 0 ? {} : { refused, refusals: listed };
}
