/**
 * Reads a config file: JSON with comments and trailing commas, or YAML (`.yaml`, `.yml`). Accepts UTF-8 or
 * UTF-16 with any line endings.
 *
 * Also formats the effective settings and their sources as JSON, or as YAML that is a valid config file.
 *
 * Invariant: errors include the line number.
 */
import { readFileSync } from 'node:fs';
import {
  findNodeAtLocation,
  getNodeValue,
  type Node,
  type ParseError,
  parseTree,
  printParseErrorCode,
} from 'jsonc-parser';
import { isMap, isPair, isScalar, LineCounter, parseDocument, stringify } from 'yaml';
import { decodeTextFile } from '../../foundation/encoding/text_file.ts';
import { KvError } from '../../foundation/errors.ts';
import { isObject } from '../../foundation/is_object.ts';
import { formatAmount } from '../../foundation/settings/amounts.ts';
import { redactSetting } from '../../foundation/settings/config.ts';
import { memoryPlanOf } from '../../storage/process_memory.ts';
import type { EffectiveSettings, SettingsSource } from './effective_settings.ts';
import { adviceOnEtcdFile, PAGE } from './etcd_equivalents.ts';
import { type KnownSetting, knownSettings } from './known_settings.ts';

const SAVE_AS_UTF8 = 'save the file as UTF-8';

interface ParsedConfig {
  readonly value: unknown;
  /** Returns the 1-based line of a setting, or undefined if it is absent. */
  lineOf(path: readonly string[]): number | undefined;
}

/** @throws KvError CONFIG_INVALID */
export function readConfigFile(path: string): SettingsSource {
  if (path === '') throw new KvError('CONFIG_INVALID', 'the path of the settings file is empty');
  let text: string;
  try {
    text = decodeTextFile(readFileSync(path));
  } catch (cause) {
    throw new KvError('CONFIG_INVALID', `${path} can't be read`, {
      cause,
      details: { reason: 'unreadableFile' },
    });
  }
  const nulLine = text.split('\n').findIndex((line) => line.includes('\0')) + 1;
  if (nulLine > 0) throw configError(path, nulLine, `contains NUL characters: ${SAVE_AS_UTF8}`);
  const { value, lineOf } = parseConfigText(path, text);
  if (!isObject(value)) throw configError(path, undefined, 'must contain an object of settings');
  const advice = adviceOnEtcdFile(value);
  if (advice.length > 0)
    throw configError(path, undefined, `has settings of etcd. ${advice.join('; ')}. See ${PAGE}`);
  // A comment may be in any encoding, but a garbled path or name would be taken for a different one.
  for (const [section, settings] of Object.entries(value)) {
    for (const [name, given] of Object.entries(isObject(settings) ? settings : {})) {
      if (![given].flat().some((one) => typeof one === 'string' && one.includes('\ufffd'))) continue;
      throw configError(path, lineOf([section, name]), `${section}.${name} is not UTF-8: ${SAVE_AS_UTF8}`);
    }
  }
  return { settings: value, locationOf: (setting) => formatLocation(path, lineOf(setting)) };
}

function parseConfigText(path: string, text: string): ParsedConfig {
  try {
    return /\.ya?ml$/i.test(path) ? parseYaml(path, text) : parseJson(path, text);
  } catch (error) {
    // The parsers are recursive, so deep nesting overflows the stack.
    if (error instanceof RangeError) throw configError(path, undefined, 'is nested too deeply');
    // The YAML parser throws this for an unresolved alias, or for so many aliases that a few lines would
    // expand to gigabytes.
    if (error instanceof ReferenceError)
      throw configError(path, undefined, `is not YAML: ${withoutExcerpt(error)}`);
    throw error;
  }
}

function parseJson(path: string, text: string): ParsedConfig {
  const errors: ParseError[] = [];
  const tree = parseTree(text, errors, { allowTrailingComma: true });
  const lineAt = (offset: number): number => text.slice(0, offset).split('\n').length;
  const [error] = errors;
  if (error !== undefined || tree === undefined) {
    const what = error === undefined ? 'is empty' : `is not JSON: ${printParseErrorCode(error.error)}`;
    throw configError(path, lineAt(error?.offset ?? 0), what);
  }
  const duplicate = findDuplicateKey(tree);
  if (duplicate !== undefined)
    throw configError(
      path,
      lineAt(duplicate.offset),
      `has the duplicate key ${JSON.stringify(getNodeValue(duplicate))}`,
    );
  return {
    value: getNodeValue(tree),
    lineOf: (setting) => {
      const node = findNodeAtLocation(tree, [...setting]);
      return node && lineAt(node.offset);
    },
  };
}

/** Finds a duplicate property name, which would otherwise silently override the first. */
function findDuplicateKey(node: Node): Node | undefined {
  const seen = new Set<unknown>();
  for (const child of node.children ?? []) {
    const [name] = child.type === 'property' ? (child.children ?? []) : [];
    if (name !== undefined && seen.has(name.value)) return name;
    if (name !== undefined) seen.add(name.value);
    const nested = findDuplicateKey(child);
    if (nested !== undefined) return nested;
  }
  return undefined;
}

function parseYaml(path: string, text: string): ParsedConfig {
  const lineCounter = new LineCounter();
  const document = parseDocument(text, { lineCounter });
  const [error] = document.errors;
  if (error !== undefined)
    throw configError(path, error.linePos?.[0].line, `is not YAML: ${withoutExcerpt(error)}`);
  return {
    // A file with only comments has no settings.
    value: document.toJS() ?? {},
    lineOf: (setting) => {
      let at: unknown = document.contents;
      let line: number | undefined;
      for (const name of setting) {
        const pair = isMap(at)
          ? at.items.find((one) => isPair(one) && isScalar(one.key) && one.key.value === name)
          : undefined;
        if (pair === undefined || !isScalar(pair.key)) return line;
        line = lineCounter.linePos(pair.key.range?.[0] ?? 0).line;
        at = pair.value;
      }
      return line;
    },
  };
}

/** The parser quotes the offending text after a colon, and that may be a password. */
const withoutExcerpt = ({ message }: Error): string => message.split(/:\s/)[0]!;

const formatLocation = (path: string, line: number | undefined): string =>
  line === undefined ? path : `${path}, line ${line}`;

function configError(path: string, line: number | undefined, what: string): KvError {
  return new KvError('CONFIG_INVALID', `${formatLocation(path, line)}: ${what}`);
}

const DEFAULT = 'default';
const COMMENT_COLUMN = 45;

interface SettingRow {
  readonly setting: KnownSetting;
  readonly value: string | number;
  readonly from: string;
  /** The setting behaves differently once it is set, so YAML shows its default only as a comment. */
  readonly isAutomatic: boolean;
}

export function settingsAsYaml(settings: EffectiveSettings, onlyExplicit: boolean): string {
  const lines: string[] = [];
  let section = '';
  for (const { setting, value, from, isAutomatic } of settingRows(settings, onlyExplicit)) {
    if (setting.section !== section) lines.push(`${setting.section}:`);
    section = setting.section;
    const text = typeof value === 'number' ? formatAmount(setting.name, value) : stringify(value).trimEnd();
    lines.push(
      `  ${isAutomatic ? '# ' : ''}${setting.name}: ${text}`.padEnd(COMMENT_COLUMN).concat(` # ${from}`),
    );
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
  const { memoryBytes, blockCacheBytes } = memoryPlanOf(config.storage);
  const automatic = new Map([
    ['storage.memoryBytes', memoryBytes],
    ['storage.blockCacheBytes', blockCacheBytes],
    ['storage.memtableSizeBytes', config.storage.memtableSizeBytes],
  ]);
  return knownSettings().flatMap((setting) => {
    const { section, name } = setting;
    const values = new Map(Object.entries(config[section as keyof typeof config]));
    const value = redactSetting(section, name, values.get(name) ?? automatic.get(`${section}.${name}`));
    const from = locationOf(section, name) ?? DEFAULT;
    const isAutomatic = from === DEFAULT && automatic.has(`${section}.${name}`);
    return value === undefined || (onlyExplicit && from === DEFAULT)
      ? []
      : [{ setting, value, from, isAutomatic }];
  });
}
