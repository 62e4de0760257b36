/** Formats the effective settings and their sources as JSON, or as YAML that is a valid config file. */
import { stringify } from 'yaml';
import { redactSetting } from '../../foundation/settings/config.ts';
import { formatAmount } from './amounts.ts';
import type { EffectiveSettings } from './effective_settings.ts';
import { type KnownSetting, knownSettings } from './known_settings.ts';

const DEFAULT = 'default';
const COMMENT_COLUMN = 45;

interface SettingRow {
  readonly setting: KnownSetting;
  readonly value: string | number;
  readonly from: string;
}

export function settingsAsYaml(settings: EffectiveSettings, onlyExplicit: boolean): string {
  const lines: string[] = [];
  let section = '';
  for (const { setting, value, from } of settingRows(settings, onlyExplicit)) {
    if (setting.section !== section) lines.push(`${setting.section}:`);
    section = setting.section;
    const text = typeof value === 'number' ? formatAmount(setting.name, value) : stringify(value).trimEnd();
    lines.push(`  ${setting.name}: ${text}`.padEnd(COMMENT_COLUMN).concat(` # ${from}`));
  }
  return lines.length === 0 ? '# nothing is set: every setting has its default' : lines.join('\n');
}

/** By the whole name: `server.clientListen`. */
export function settingsAsJson(settings: EffectiveSettings, onlyExplicit: boolean): Record<string, object> {
  return Object.fromEntries(
    settingRows(settings, onlyExplicit).map(({ setting: { section, name }, value, from }) => [
      `${section}.${name}`,
      { value, from },
    ]),
  );
}

/** Omits settings that have no value. */
function settingRows({ config, locationOf }: EffectiveSettings, onlyExplicit: boolean): SettingRow[] {
  return knownSettings().flatMap((setting) => {
    const { section, name } = setting;
    const values = new Map(Object.entries(config[section as keyof typeof config]));
    const value = redactSetting(section, name, values.get(name));
    const from = locationOf(section, name) ?? DEFAULT;
    return value === undefined || (onlyExplicit && from === DEFAULT) ? [] : [{ setting, value, from }];
  });
}
