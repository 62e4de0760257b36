/**
 * Redacts settings for display in errors, logs and `kvorum config print`. The schema marks which settings are
 * secret (secret_text.ts).
 */

import type { z } from 'zod';
import { isObject } from '../is_object.ts';
import { SECTIONS } from './config_schema.ts';
import { addressesWithoutCredentials, HIDDEN, withoutCredentials } from './hidden_credentials.ts';
import { secrecyOf } from './secret_text.ts';

const shapeOf = (section: string): Readonly<Record<string, z.ZodType>> =>
  Object.hasOwn(SECTIONS, section) ? SECTIONS[section as keyof typeof SECTIONS].shape : {};

/** Returns a setting's value with any secret redacted. */
export function redactSetting<Value>(section: string, name: string, value: Value): Value | string {
  const shape = shapeOf(section);
  const secrecy = Object.hasOwn(shape, name) ? secrecyOf(shape[name]) : undefined;
  if (value === undefined) return value;
  if (secrecy === 'value' || (secrecy !== undefined && typeof value !== 'string')) return HIDDEN;
  if (typeof value !== 'string') return value;
  return secrecy === 'credentials' ? addressesWithoutCredentials(value) : withoutCredentials(value);
}

/**
 * Redacts an unvalidated configuration. A string or array in place of a section could contain anything, so it
 * is redacted entirely.
 */
export function redactConfig(input: unknown): unknown {
  if (!isObject(input)) return redactUnstructured(input);
  return Object.fromEntries(
    Object.entries(input).map(([section, values]) => [
      section,
      isObject(values)
        ? Object.fromEntries(
            Object.entries(values).map(([name, value]) => [name, redactSetting(section, name, value)]),
          )
        : redactUnstructured(values),
    ]),
  );
}

const redactUnstructured = (value: unknown): unknown =>
  typeof value === 'string' || Array.isArray(value) ? HIDDEN : value;
