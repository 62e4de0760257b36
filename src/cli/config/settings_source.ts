/** A place where settings are given: a file, the environment, options of a command. */

/** Settings as they were read: nothing of them is checked yet. */
export type Settings = Readonly<Record<string, unknown>>;

export interface SettingsSource {
  readonly settings: Settings;
  /** Names where a setting stands, for messages: `kvorum.yaml, line 3`. */
  placeOf(setting: readonly string[]): string;
}
