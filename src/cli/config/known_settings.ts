/** Metadata about each setting, used to parse and display settings as text. */
import * as z from 'zod';
import { configSchema } from '../../foundation/settings/config_schema.ts';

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
  known ??= Object.entries(propertiesOf(z.toJSONSchema(configSchema, { io: 'input' }))).flatMap(
    ([section, schema]) =>
      Object.entries(propertiesOf(schema)).map(([name, setting]) => settingOf(section, name, setting)),
  );
  return known;
}

type JsonSchema = z.core.JSONSchema._JSONSchema;

const propertiesOf = (schema: JsonSchema): Record<string, JsonSchema> =>
  typeof schema === 'boolean' ? {} : (schema.properties ?? {});

function settingOf(section: string, name: string, schema: JsonSchema): KnownSetting {
  if (typeof schema === 'boolean') throw new Error(`${section}.${name} has no schema`);
  const { description, type, default: usual, minimum, maximum, enum: words } = schema;
  if (description === undefined) throw new Error(`${section}.${name} has no description`);
  return {
    section,
    name,
    effect: description,
    isNumber: type === 'integer' || type === 'number',
    isBoolean: type === 'boolean',
    defaultValue:
      typeof usual === 'string' || typeof usual === 'number' || typeof usual === 'boolean'
        ? usual
        : undefined,
    min: minimum,
    max: maximum,
    enumValues: words?.map(String),
  };
}
