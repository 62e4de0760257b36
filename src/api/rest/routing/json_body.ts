/** Parses JSON request bodies and validates them against a schema. */

import * as z from 'zod';
import { isRounded, quoteNumbers, roundedNumberError } from '../../../foundation/encoding/json_numbers.ts';
import { invalidArgument } from '../../../foundation/errors.ts';
import type { Ports } from '../../../foundation/ports.ts';
import type { MaybePromise } from '../../../foundation/record.ts';
import type { Limits } from '../../../foundation/settings/config.ts';
import { describeIssue } from '../../../foundation/wording/schema_issues.ts';
import {
  maxCommandItems,
  maxRequestValues,
  measureJson,
  tooManyValues,
} from '../../../wire/bytes/request_size.ts';
import { SMALL_REQUEST_BYTES } from '../../../wire/client/client_frames.ts';
import { queueParse } from '../../admission/parse_queue.ts';
import type { HttpResponse } from '../../http/exchange.ts';
import { adviceOn } from './known_names.ts';
import { HttpProblem } from './problem.ts';

/** More than all routes know together. Each unknown name is compared with the known ones. */
const MAX_FIELD_NAMES = 200;
/** A lenient decoder replaces invalid bytes, so different keys would become one. */
const STRICT_UTF8 = new TextDecoder('utf-8', { fatal: true });
const BODY_LABEL = 'the body';

/** Without this, a schema describes every wrong item of a list. */
const STOP_AT_FIRST_PROBLEM: z.core.ParseContextInternal<z.core.$ZodIssue> = { abortEarly: true };

/** @throws HttpProblem, KvError INVALID_ARGUMENT, TOO_MANY_OPERATIONS */
export function jsonBody<T>(bytes: Uint8Array, schema: z.ZodType<T>, limits?: Limits): T {
  return parseText(jsonText(bytes, limits), schema, limits);
}

/** As `jsonBody`, for a body that takes long to parse. */
export function largeJsonBody<T>(
  bytes: Uint8Array,
  schema: z.ZodType<T>,
  { limits, ports }: { readonly limits: Limits; readonly ports: Ports },
  client: Pick<HttpResponse, 'onAborted'>,
): Promise<T> {
  const parse = (text: JsonText): T => parseText(text, schema, limits);
  return queueParse(ports, { decode: () => jsonText(bytes, limits), parse }, client);
}

/** Returns a body of any shape as text, without a BOM. @throws as `jsonBody` */
export function jsonDocument(
  bytes: Uint8Array,
  { limits, ports }: { readonly limits: Limits; readonly ports: Ports },
  client: Pick<HttpResponse, 'onAborted'>,
): MaybePromise<string> {
  const decode = (): string => jsonText(bytes, limits).text;
  const parse = (text: string): string => {
    orNoJson((): unknown => JSON.parse(text));
    return text.trim();
  };
  return bytes.length > SMALL_REQUEST_BYTES ? queueParse(ports, { decode, parse }, client) : parse(decode());
}

interface JsonText {
  readonly text: string;
  readonly hasLongNumber: boolean;
}

function jsonText(bytes: Uint8Array, limits: Limits | undefined): JsonText {
  const hasLongNumber = measureJson(bytes, maxRequestValues(limits));
  return { text: orNoJson(() => STRICT_UTF8.decode(bytes)), hasLongNumber };
}

function parseText<T>(
  { text, hasLongNumber }: JsonText,
  schema: z.ZodType<T>,
  limits: Limits | undefined,
): T {
  const json = orNoJson((): unknown => JSON.parse(text));
  checkValues(json, { names: new Set(), itemsLeft: maxCommandItems(limits) });
  const result = schema.safeParse(json, STOP_AT_FIRST_PROBLEM);
  if (result.success) {
    if (hasLongNumber) refuseRounding(text, schema);
    return result.data;
  }
  const issue = result.error.issues[0]!;
  // A `preprocess` is a pipe that ends in the body's object.
  const object = schema instanceof z.ZodPipe ? schema.out : schema;
  const listsFields =
    issue.code === 'unrecognized_keys' && issue.path.length === 0 && object instanceof z.ZodObject;
  const allowed = listsFields ? adviceOn(issue.keys[0]!, Object.keys(object.shape)) : '';
  throw invalidArgument(describeIssue(issue, json, BODY_LABEL) + allowed);
}

/**
 * Rejects a rounded number only in a field that the schema reads as a number, because the fields of a
 * result that is sent back are ignored. Such a field shows itself by rejecting the same digits as a string.
 * @throws KvError INVALID_ARGUMENT
 */
function refuseRounding(text: string, schema: z.ZodType): void {
  const quoted = quoteNumbers(text, isRounded);
  if (quoted.length === text.length) return;
  const json: unknown = JSON.parse(quoted);
  const path = schema.safeParse(json, STOP_AT_FIRST_PROBLEM).error?.issues[0]?.path;
  if (path === undefined) return;
  const number = path.reduce<unknown>((part, name) => Reflect.get(part as object, name), json);
  throw roundedNumberError(String(number), `${path.join('.')} must be a whole number`);
}

function orNoJson<T>(read: () => T): T {
  try {
    return read();
  } catch (error) {
    throw new HttpProblem(
      400,
      `${BODY_LABEL} is not valid JSON: ${error instanceof Error ? error.message : ''}`,
    );
  }
}

/** Counts list items and field names, and rejects lone surrogates, which UTF-8 cannot encode. */
function checkValues(value: unknown, seen: { readonly names: Set<string>; itemsLeft: number }): void {
  if (typeof value === 'string' && !value.isWellFormed())
    throw invalidArgument(`${BODY_LABEL} contains an unpaired UTF-16 surrogate, such as a truncated emoji`);
  if (typeof value !== 'object' || value === null) return;
  if (Array.isArray(value)) {
    seen.itemsLeft -= value.length;
    if (seen.itemsLeft < 0) throw tooManyValues();
  } else {
    for (const name in value)
      if (seen.names.add(name).size > MAX_FIELD_NAMES)
        throw invalidArgument(`${BODY_LABEL} has more than ${MAX_FIELD_NAMES} different field names`);
  }
  for (const part of Object.values(value)) checkValues(part, seen);
}
