/** Metadata about each setting, used to parse and display settings as text. */
import { SECTIONS } from '../../foundation/settings/config_schema.ts';
import type { Section, Setting } from '../../foundation/settings/setting.ts';

export interface KnownSetting {
  readonly section: string;
  readonly name: string;
  readonly effect: string;
  readonly isNumber: boolean;
  readonly isBoolean: boolean;
  readonly defaultValue: string | number | boolean | undefined;
  readonly min: number | undefined;
  readonly max: number | undefined;
  /** The allowed values if the setting is an enum. */
  readonly enumValues: readonly string[] | undefined;
}

let known: readonly KnownSetting[] | undefined;

/** Returns all settings in schema order. */
export function knownSettings(): readonly KnownSetting[] {
  known ??= Object.entries<Section>(SECTIONS).flatMap(([section, settings]) =>
    Object.entries(settings).map(([name, setting]) => settingOf(section, name, setting)),
  );
  return known;
}

function settingOf(section: string, name: string, setting: Setting): KnownSetting {
  const { description, type, defaultValue, min, max, enumValues } = setting;
  return {
    section,
    name,
    effect: description,
    isNumber: type === 'integer',
    isBoolean: type === 'boolean',
    defaultValue,
    min,
    max,
    enumValues,
  };
}
