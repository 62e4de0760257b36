/**
 * Describes one setting: its allowed values, default and description.
 *
 * Invariant: describing a setting builds no zod schema. Building those of all settings would take a tenth of
 * a short program's time, so `parseConfig` builds only those of the settings that it is given.
 */
import * as z from 'zod';
import { AMPLE_BUDGET_BYTES, type MemoryPlan, planMemory } from './memory_budget.ts';

type SettingValue = string | number | boolean;

export interface Setting<Value extends SettingValue = SettingValue> {
  readonly type: 'integer' | 'string' | 'boolean';
  readonly description: string;
  /** A setting without a default is optional. */
  readonly defaultValue?: Value;
  /** The size in the memory budget that replaces `defaultValue`. */
  readonly planned?: keyof MemoryPlan;
  readonly min?: number;
  readonly max?: number;
  readonly enumValues?: readonly string[];
  /**
   * All code that displays settings honours this (config.ts). `value` redacts the whole setting.
   * `credentials` redacts only the part before the `@` in its addresses.
   */
  readonly secrecy?: 'value' | 'credentials';
  buildSchema(): z.ZodType<Value>;
}

type DefaultedSetting<Value extends SettingValue> = Setting<Value> & { readonly defaultValue: Value };
export type Section = Readonly<Record<string, Setting>>;

type ValueOf<One> = One extends Setting<infer Value> ? Value : never;
type Flat<T> = { [Name in keyof T]: T[Name] } & {};
type HasDefault = { readonly defaultValue: SettingValue };

/** A section as callers supply it. `Amount` is the type of its sizes and durations. */
export type SectionInput<S, Amount = number> = Flat<{
  [Name in keyof S]?:
    | (Name extends `${string}Bytes${string}` | `${string}Ms` ? Amount : ValueOf<S[Name]>)
    | undefined;
}>;
/** A section with its defaults filled in. */
export type SectionValues<S> = Flat<
  { [Name in keyof S as S[Name] extends HasDefault ? Name : never]: ValueOf<S[Name]> } & {
    [Name in keyof S as S[Name] extends HasDefault ? never : Name]?: ValueOf<S[Name]> | undefined;
  }
>;

export const optionalNumber = (min: number, max: number, description: string): Setting<number> => ({
  type: 'integer',
  description,
  min,
  max,
  buildSchema: () => z.number().int().min(min).max(max),
});

export const number = (
  min: number,
  max: number,
  defaultValue: number,
  description: string,
): DefaultedSetting<number> => ({ ...optionalNumber(min, max, description), defaultValue });

const AMPLE_PLAN = planMemory(AMPLE_BUDGET_BYTES);

/** A size whose default follows the memory budget. */
export const budgeted = (
  min: number,
  max: number,
  planned: keyof MemoryPlan,
  description: string,
): DefaultedSetting<number> => ({
  ...number(
    min,
    max,
    AMPLE_PLAN[planned],
    `${description} The default shrinks with \`storage.memoryBytes\`.`,
  ),
  planned,
});

export const nonEmpty = (): z.ZodString => z.string().min(1);

export const optionalText = (description: string, buildSchema = nonEmpty): Setting<string> => ({
  type: 'string',
  description,
  buildSchema,
});

export const text = (
  defaultValue: string,
  description: string,
  buildSchema = () => z.string(),
): DefaultedSetting<string> => ({ type: 'string', description, defaultValue, buildSchema });

export const optionalChoice = <const Word extends string>(
  enumValues: readonly Word[],
  description: string,
): Setting<Word> => ({ type: 'string', description, enumValues, buildSchema: () => z.literal(enumValues) });

export const choice = <const Word extends string>(
  enumValues: readonly Word[],
  defaultValue: NoInfer<Word>,
  description: string,
): DefaultedSetting<Word> => ({ ...optionalChoice(enumValues, description), defaultValue });

export const flag = (defaultValue: boolean, description: string): DefaultedSetting<boolean> => ({
  type: 'boolean',
  description,
  defaultValue,
  buildSchema: () => z.boolean(),
});

export const secret = <One extends Setting>(secrecy: 'value' | 'credentials', setting: One): One => ({
  ...setting,
  secrecy,
});

/** Narrows a number's range to the values that pass `isAllowed`. */
export const restricted = (
  setting: DefaultedSetting<number>,
  isAllowed: (value: number) => boolean,
  message: string,
): DefaultedSetting<number> => ({
  ...setting,
  buildSchema: () => setting.buildSchema().refine(isAllowed, message),
});
