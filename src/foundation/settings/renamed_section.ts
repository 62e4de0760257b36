/** Accepts `door`, the former name of the section `server`. */
import { isObject } from '../is_object.ts';

export const SECTION = 'server';
export const FORMER_SECTION = 'door';

/**
 * Merges `door` into `server`. The former name wins, so that a user's existing settings still override
 * defaults under the new name, such as those of the container image.
 */
export function withCurrentSections(
  settings: Readonly<Record<string, unknown>>,
): Readonly<Record<string, unknown>> {
  if (!Object.hasOwn(settings, FORMER_SECTION)) return settings;
  const { [FORMER_SECTION]: former, [SECTION]: current, ...others } = settings;
  const merged = isObject(former) && isObject(current) ? { ...current, ...former } : (former ?? current);
  return { ...others, [SECTION]: merged };
}
