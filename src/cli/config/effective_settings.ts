/**
 * Merges settings from all sources. In order of precedence: command-line options, environment, config file,
 * defaults.
 *
 * Invariants:
 * - Only effective values are validated, but unknown names are always rejected.
 * - An error names the source of the setting.
 */

import { KvError } from '../../foundation/errors.ts';
import { isObject } from '../../foundation/is_object.ts';
import {
  type Config,
  type ConfigInput,
  FORMER_SECTION,
  parseConfig,
  SECTION,
  withCurrentSections,
} from '../../foundation/settings/config.ts';
import { processMemory } from '../../storage/process_memory.ts';
import { parseAmount } from './amounts.ts';
import { knownSettings } from './known_settings.ts';
import type { SettingsSource } from './settings_source.ts';

export interface EffectiveSettings {
  readonly config: Config;
  /** The explicitly set values, without defaults. */
  readonly given: ConfigInput;
  /** Returns where a setting was set, or undefined if it has its default. */
  locationOf(section: string, name: string): string | undefined;
}

/**
 * Later sources override earlier ones.
 * @throws KvError CONFIG_INVALID
 */
export function effectiveSettings(givenSources: readonly SettingsSource[]): EffectiveSettings {
  const sources = givenSources.map(withCurrentNames);
  const locationOf = (path: readonly string[]): string | undefined =>
    sources.findLast(({ settings }) => hasPath(settings, path))?.locationOf(path);
  const fail = (message: string, setting: readonly string[]): never => {
    const location = locationOf(setting);
    throw new KvError('CONFIG_INVALID', location === undefined ? message : `${location}: ${message}`);
  };

  const sections = new Map<string, unknown>();
  for (const { settings } of sources)
    for (const [section, given] of Object.entries(settings)) {
      // YAML parses an empty section as null.
      const values = given ?? {};
      const before = sections.get(section);
      const joined = isObject(before) && isObject(values) ? { ...before, ...values } : values;
      sections.set(section, joined);
    }
  const read = (section: string, name: string, value: unknown): unknown => {
    const known = knownSettings().find((one) => one.section === section && one.name === name);
    if (known?.enumValues?.includes('yes')) return booleanToYesNo(value);
    if (typeof value !== 'string' || !known?.isNumber) return value;
    try {
      return parseAmount(name, value);
    } catch (error) {
      if (!(error instanceof KvError)) throw error;
      return fail(`${section}.${error.message}`, [section, name]);
    }
  };
  // `Object.fromEntries` treats `__proto__` as an ordinary key.
  const given = Object.fromEntries(
    [...sections].map(([section, values]) => [
      section,
      isObject(values)
        ? Object.fromEntries(
            Object.entries(values).map(([name, value]) => [name, read(section, name, value)]),
          )
        : values,
    ]),
  );
  try {
    const config = parseConfig(given, processMemory().limitBytes);
    return { config, given, locationOf: (section, name) => locationOf([section, name]) };
  } catch (error) {
    if (!(error instanceof KvError)) throw error;
    const { setting } = error.details;
    return fail(error.message, typeof setting === 'string' ? setting.split('.') : []);
  }
}

function withCurrentNames(source: SettingsSource): SettingsSource {
  return {
    settings: withCurrentSections(source.settings),
    locationOf(path) {
      const formerPath = [FORMER_SECTION, ...path.slice(1)];
      return source.locationOf(
        path[0] === SECTION && hasPath(source.settings, formerPath) ? formerPath : path,
      );
    },
  };
}

/** Maps true and false to yes and no, because users and etcd's flags commonly use booleans. */
function booleanToYesNo(value: unknown): unknown {
  if (value === true || value === 'true') return 'yes';
  return value === false || value === 'false' ? 'no' : value;
}

function hasPath(settings: unknown, path: readonly string[]): boolean {
  let at = settings;
  for (const name of path) {
    if (!isObject(at) || !Object.hasOwn(at, name)) return false;
    at = at[name];
  }
  return path.length > 0;
}
