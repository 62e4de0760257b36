/**
 * The stored keys on which a command's outcome depends. Apply takes an expired key for a living one until an
 * `expire` command has deleted it, so the leader deletes these keys first if they are due
 * (node/calls/preflight.ts). A plain put or an increment of a due key that is not yet deleted continues its
 * `version` and `createRevision`.
 */
import { compareKeys } from '../foundation/record.ts';
import type { Command, Compare } from './model/command.ts';
import { type Step, someStep } from './model/steps.ts';

export interface SeenKeys {
  /** Views of the command's bytes. */
  readonly keys: Uint8Array[];
  /** The least range that covers all of the command's ranges, as a copy. */
  span: { start: Uint8Array; end: Uint8Array } | undefined;
}

export function seesKeys(command: Command): boolean {
  return someStep(command, seesKey, always);
}

/** Returns undefined if the command sees no key. */
export function seenKeys(command: Command): SeenKeys | undefined {
  if (!seesKeys(command)) return undefined;
  const seen: SeenKeys = { keys: [], span: undefined };
  const add = (one: Step | Compare): void => {
    const end = 'end' in one ? one.end : undefined;
    if (end === undefined) return void seen.keys.push(one.key);
    seen.span ??= { start: new Uint8Array(one.key), end: new Uint8Array(end) };
    if (compareKeys(one.key, seen.span.start) < 0) seen.span.start = new Uint8Array(one.key);
    if (compareKeys(end, seen.span.end) > 0) seen.span.end = new Uint8Array(end);
  };
  someStep(command, (step) => seesKey(step) && add(step), add);
  return seen;
}

const always = (): boolean => true;

/** Apply itself treats a due key as missing for an increment and for `keepTtl`. */
function seesKey(step: Step): boolean {
  if (step.type === 'put') return step.prevKv || step.ignoreValue || step.ignoreLease;
  return step.type === 'range' ? step.revision === 0 : step.type !== 'increment';
}
