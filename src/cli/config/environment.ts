/**
 * Settings from the environment, as containers are given them: `server.clientListen` is
 * `KVORUM_SERVER_CLIENT_LISTEN`.
 *
 * A variable that is empty is not set. One that names no setting is passed over, with a note where it
 * resembles one: others put variables of such names there, too (Kubernetes for a service `kvorum`).
 */

import { findSimilarWord } from '../../foundation/did_you_mean.ts';
import { FORMER_SECTION, SECTION } from '../../foundation/settings/config.ts';
import { knownSettings } from './known_settings.ts';
import type { SettingsSource } from './settings_source.ts';
import { CLIENT_VARIABLES, CONFIG_VARIABLE, NODE_VARIABLES } from './variables.ts';

const PREFIX = 'KVORUM_';
const NON_SETTING_VARIABLES: readonly string[] = [
  ...Object.values(NODE_VARIABLES),
  ...Object.values(CLIENT_VARIABLES),
  CONFIG_VARIABLE,
];

type Environment = Readonly<Record<string, string | undefined>>;

export function variableOf(section: string, name: string): string {
  return PREFIX + `${section}_${name}`.replaceAll(/[A-Z]/g, (letter) => `_${letter}`).toUpperCase();
}

/** Every setting, under its former section too. */
function acceptedNames(): { section: string; name: string }[] {
  return knownSettings().flatMap((setting) =>
    setting.section === SECTION ? [setting, { ...setting, section: FORMER_SECTION }] : [setting],
  );
}

export function environmentSettings(environment: Environment): SettingsSource {
  const sections: Record<string, Record<string, string>> = {};
  for (const { section, name } of acceptedNames()) {
    const value = environment[variableOf(section, name)]?.trim();
    if (value === undefined || value === '') continue;
    sections[section] ??= {};
    sections[section][name] = value;
  }
  return { settings: sections, locationOf: ([section = '', name = '']) => variableOf(section, name) };
}

/** Returns a warning for each variable that looks like a misspelled setting. */
export function unknownVariables(environment: Environment): string[] {
  const known = acceptedNames().map(({ section, name }) => variableOf(section, name));
  return Object.keys(environment).flatMap((variable) => {
    if (!variable.startsWith(PREFIX) || known.includes(variable) || NON_SETTING_VARIABLES.includes(variable))
      return [];
    const suffix = variable.slice(PREFIX.length - 1);
    const closest = findSimilarWord(
      variable.replaceAll('_', ''),
      known.map((one) => one.replaceAll('_', '')),
    );
    const suggestions =
      closest === undefined
        ? known.filter((one) => one.endsWith(suffix) && !one.startsWith(variableOf(FORMER_SECTION, '')))
        : known.filter((one) => one.replaceAll('_', '') === closest);
    return suggestions.length === 0
      ? []
      : [`${variable} is no setting; did you mean ${suggestions.join(' or ')}?`];
  });
}
