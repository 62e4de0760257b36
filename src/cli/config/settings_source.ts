/** A source of settings: a config file, the environment or command-line options. */

/** Raw settings that are not yet validated. */
export type Settings = Readonly<Record<string, unknown>>;

export interface SettingsSource {
  readonly settings: Settings;
  /** Returns a setting's location for messages, such as `kvorum.yaml, line 3`. */
  locationOf(setting: readonly string[]): string;
}
