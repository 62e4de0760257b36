/** Settings as they may be shown: in errors, in `kvorum config print` and in logs. The marks of the schema say which of them are secrets (secret_text.ts). */

import type { z } from 'zod';
import { isObject } from '../foundation/is_object.ts';
import { SECTIONS } from './config_schema.ts';
import { addressesWithoutCredentials, HIDDEN, withoutCredentials } from './hidden_credentials.ts';
import { secrecyOf } from './secret_text.ts';

const shapeOf = (section: string): Readonly<Record<string, z.ZodType>> =>
  Object.hasOwn(SECTIONS, section) ? SECTIONS[section as keyof typeof SECTIONS].shape : {};

/** A setting without what is secret in it. */
export function shownSetting<Value>(section: string, name: string, value: Value): Value | string {
  const shape = shapeOf(section);
  const secrecy = Object.hasOwn(shape, name) ? secrecyOf(shape[name]) : undefined;
  if (value === undefined) return value;
  if (secrecy === 'value' || (secrecy !== undefined && typeof value !== 'string')) return HIDDEN;
  if (typeof value !== 'string') return value;
  return secrecy === 'credentials' ? addressesWithoutCredentials(value) : withoutCredentials(value);
}

/** Settings that were not checked yet, without what is secret in them. Text or a list where settings belong may hold anything. */
export function shownConfig(input: unknown): unknown {
  if (!isObject(input)) return hiddenText(input);
  return Object.fromEntries(
    Object.entries(input).map(([section, values]) => [
      section,
      isObject(values)
        ? Object.fromEntries(
            Object.entries(values).map(([name, value]) => [name, shownSetting(section, name, value)]),
          )
        : hiddenText(values),
    ]),
  );
}

const hiddenText = (value: unknown): unknown =>
  typeof value === 'string' || Array.isArray(value) ? HIDDEN : value;
