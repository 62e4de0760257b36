/** Makes the handle of a log, which checks arguments and passes each call on. */
import { type AnyStore, internalsOf } from '../../client/internals.ts';
import { KnownOptions, type ValueRule, withCheckedArguments } from '../../client/requests/known_options.ts';
import { SIGNAL, wholeFrom } from '../../client/requests/option_names.ts';
import { checkEndsOnReturn } from '../../client/requests/user_function.ts';
import { invalidArgument } from '../../foundation/errors.ts';
import { refuseTimestamp } from '../../foundation/wording/mistaken_timestamp.ts';
import { type Retention, retentionOf } from '../../layer_rules/log/log_head.ts';
import { isValidId, MAX_DURATION_MS, MAX_ID_LENGTH, wholeIn } from '../../layer_rules/queue/job_keys.ts';
import { drop, type LogStats, optionsOf, retentionsOf, setRetention, statsOf } from './admin.ts';
import { Appends } from './appends.ts';
import { Consumer, lagOf } from './consumer.ts';
import { LogEntries, PAGE_ENTRIES, POSITION, START } from './entries.ts';
import type { ConsumeOptions, Log, LogFollowOptions, LogOptions, LogReadOptions } from './types.ts';
import { type LogView, viewOf } from './view.ts';

const MAX_READ_ENTRIES = 1_000;
const KEEP_MS = `milliseconds from 1 to ${MAX_DURATION_MS}, or Infinity`;
const AT: ValueRule = {
  allowed: 'the position of an entry',
  accepts: (value) => typeof value === 'string' && POSITION.test(value),
  dropsNull: true,
};
const RETENTION = {
  keepMs: {
    allowed: KEEP_MS,
    accepts: (ms: unknown) =>
      typeof ms === 'number' && ms >= 1 && (ms <= MAX_DURATION_MS || !Number.isFinite(ms)),
  },
  maxEntries: wholeFrom(1),
};
const OPTIONS = {
  log: new KnownOptions<LogOptions>('log', RETENTION),
  setRetention: new KnownOptions<LogOptions>('setRetention', RETENTION),
  read: new KnownOptions<LogReadOptions>('read', {
    after: AT,
    before: AT,
    reverse: { allowed: 'a boolean', accepts: (value) => typeof value === 'boolean' },
    limit: {
      allowed: `whole numbers from 1 to ${MAX_READ_ENTRIES}`,
      accepts: (limit) => wholeIn(limit, 1, MAX_READ_ENTRIES) !== undefined,
    },
  }),
  follow: new KnownOptions<LogFollowOptions>('follow', {
    after: {
      ...AT,
      allowed: `${AT.allowed}, or 'now'`,
      accepts: (value) => value === 'now' || AT.accepts(value),
    },
    signal: SIGNAL,
  }),
  consume: new KnownOptions<ConsumeOptions>('consume', {
    onError: { allowed: 'a function', accepts: (value) => typeof value === 'function' },
  }),
};
const NO_OPTION = new KnownOptions('this call of a log', []);
const PLAIN_CALLS = {
  append: [undefined, NO_OPTION],
  lag: [undefined, NO_OPTION],
  setRetention: [undefined, NO_OPTION],
  retention: [NO_OPTION],
  drop: [NO_OPTION],
} as const;

type SharedCall = 'read' | 'follow' | 'lag' | 'setRetention' | 'drop';

/** A log as the tools of operators see it. Its values are the stored bytes, so no digit or type is lost. */
export interface OpenedLog extends Pick<Log<Uint8Array>, SharedCall | 'append'> {
  /** Returns undefined if the log does not exist. */
  stats(): Promise<LogStats | undefined>;
}

function checkedName(subject: string, name: string): string {
  if (isValidId(name)) return name;
  throw invalidArgument(
    `the name of a ${subject} must be a string of 1 to ${MAX_ID_LENGTH} characters without control characters`,
  );
}

function checkedRetention(view: LogView, call: 'log' | 'setRetention', given: LogOptions): Retention {
  const { keepMs, maxEntries } = internalsOf(view).core.checked(OPTIONS[call], given ?? {}, undefined);
  if (keepMs === undefined) throw invalidArgument(`${call} needs keepMs: ${KEEP_MS}`);
  refuseTimestamp('keepMs', keepMs);
  return retentionOf({ keepMs: Math.ceil(keepMs), maxEntries });
}

function sharedCalls(entries: LogEntries): Pick<Log<unknown>, SharedCall> {
  const { view } = entries;
  const { core } = internalsOf(view);
  return {
    async read(given = {}) {
      const { after, before, reverse, limit = PAGE_ENTRIES } = core.checked(OPTIONS.read, given, undefined);
      return (
        await entries.joinedPage({ after: after ?? START, before: before ?? undefined, reverse, limit })
      ).entries;
    },
    follow: (given = {}) => entries.follow(core.checked(OPTIONS.follow, given, undefined)),
    lag: async (consumer) => lagOf(entries, checkedName('consumer', consumer)),
    setRetention: async (given) =>
      setRetention(view, given === null ? undefined : checkedRetention(view, 'setRetention', given)),
    drop: () => drop(view),
  };
}

/** @throws KvError INVALID_ARGUMENT */
export function handleOf(store: AnyStore, name: string, options: LogOptions): Log<unknown> {
  const { core } = internalsOf(store);
  const view = viewOf(store, checkedName('log', name));
  const asked = checkedRetention(view, 'log', options);
  const entries = new LogEntries(view);
  let made: Appends | undefined;
  const appends = (): Appends => (made ??= new Appends(view, asked));
  const handle: Log<unknown> = {
    ...sharedCalls(entries),
    append: async (value) => appends().append(value),
    in: (tx) => ({ append: (value) => appends().appendIn(tx, value) }),
    consume(consumer, handler, given = {}) {
      checkedName('consumer', consumer);
      if (typeof handler !== 'function') throw invalidArgument('consume takes a name, and then a function');
      checkEndsOnReturn('consume', handler, 2);
      return new Consumer(store, entries, consumer, handler, {
        ...core.checked(OPTIONS.consume, given, undefined),
      });
    },
    retention: async () => optionsOf((await retentionsOf(view)).inForce ?? asked),
  };
  return { ...handle, ...withCheckedArguments(handle, PLAIN_CALLS, core.limits.strict) };
}

/**
 * Opens a log without a retention of the caller's. Its `append` asks for that of the newest entries.
 * @throws KvError INVALID_ARGUMENT
 */
export function openLog(store: AnyStore, name: string): OpenedLog {
  const view = viewOf(store, checkedName('log', name));
  const bytes = view.withCodec<unknown>({ encode: (value) => value as Uint8Array, decode: (value) => value });
  return {
    ...(sharedCalls(new LogEntries(view, bytes)) as Pick<OpenedLog, SharedCall>),
    async append(value) {
      const { newest } = await retentionsOf(view);
      if (newest !== undefined) return new Appends(bytes, newest).append(value);
      throw invalidArgument(`the log ${JSON.stringify(name)} has no retention: set one first`);
    },
    stats: () => statsOf(view),
  };
}
