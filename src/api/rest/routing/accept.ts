/** Chooses between a key's bytes and its JSON by the `Accept` header (RFC 9110, section 12.5.1). */
import { BYTES_TYPE, JSON_TYPE } from './route.ts';

const WEIGHT = /;\s*q=([\d.]+)/;

/** On equal weights, JSON wins only if the header names it. */
export function prefersJson(accept: string | undefined): boolean {
  if (accept === undefined || accept === '*/*') return false;
  const weights = new Map<string | undefined, number>();
  for (const range of accept.toLowerCase().split(','))
    weights.set(range.split(';')[0]?.trim(), Number(WEIGHT.exec(range)?.[1] ?? 1));
  const others = weights.get('application/*') ?? weights.get('*/*') ?? 0;
  const json = weights.get(JSON_TYPE);
  const bytes = weights.get(BYTES_TYPE) ?? others;
  return json === undefined ? others > bytes : json > 0 && json >= bytes;
}
