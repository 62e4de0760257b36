/**
 * Records calls that arrive through a listener: user, origin, operation and result. Also records two events
 * that the middleware pipeline does not see: the end of a watch, and a client certificate that matches no
 * user.
 *
 * Writes, logins, administration and all denied calls are always recorded. Recording reads is optional. Lease
 * keep-alives are only counted, and the count is recorded once a minute. A continuous copy of the log
 * is recorded when it starts and then once a minute.
 *
 * A node's own status, probes, metrics, peer traffic and a replica's local reads are never recorded. A
 * password that was mistakenly entered as a user name is. A reclaim appears as `reclaim`, and then about once
 * a second as `reclaimMember`. While a required log cannot be written, backups pause, and unaudited reads
 * continue.
 *
 * Invariants:
 * - Nothing is allocated for a call that is not recorded.
 * - Only names and keys are read from a request (described_call.ts).
 * - `end` does not throw.
 * - The end of each started watch is recorded once. If reads are not audited, it is recorded only when the
 *   user lost access to the keys.
 */
import { KvError, outcomeCode } from '../../foundation/errors.ts';
import type { Clock } from '../../foundation/ports.ts';
import type { Caller } from '../../service/caller.ts';
import type { Middleware, ServiceCall } from '../../service/pipeline.ts';
import type { AuthService, LoginResult, Service, WatchHandle, WatchSink } from '../../service/service.ts';
import type { LogPage, LogPageRequest } from '../../wire/client/log_page_codec.ts';
import { isDenial } from './denials.ts';
import {
  type AuditLevel,
  auditLevelOf,
  auditNameOf,
  type CallOrigin,
  callerFields,
  describeCall,
} from './described_call.ts';

const COUNTS_INTERVAL_MS = 60_000;

/** The destination for audit records. */
export interface RecordSink {
  /** Whether a record added now will be written. False while the disk fails or the backlog is too large. */
  readonly accepts: boolean;
  /**
   * Queues a record. `fields` is a JSON object without its braces. If the queue is full, the record is
   * dropped and counted under `operation`.
   */
  add(operation: string, fields: string): void;
  /** Counts a call that was rejected because `accepts` was false. */
  refused(operation: string): void;
}

interface AuditMiddlewareOptions {
  readonly log: RecordSink;
  readonly clock: Clock;
  /** Whether reads are recorded as well. */
  readonly reads: boolean;
  /** Whether calls that can't be recorded are rejected. */
  readonly required: boolean;
  /** Returns HOST:PORT of the NATS server in use. */
  readonly natsServer?: () => string | undefined;
  /**
   * Defers work until the responses of this event loop turn are sent. If unset, writes are recorded
   * immediately.
   */
  readonly afterAnswers?: (run: () => void) => void;
}

interface FinishedWrite {
  readonly call: ServiceCall;
  readonly tookMs: number;
  readonly answer: unknown;
}

/** The last record of a connection that copies the log. */
interface LogCopy {
  readonly user: string | undefined;
  readonly recordedMs: number;
  readonly from: number;
}

export class AuditMiddleware implements Middleware {
  readonly #log: RecordSink;
  readonly #clock: Clock;
  readonly #reads: boolean;
  readonly #required: boolean;
  readonly #afterResponses: AuditMiddlewareOptions['afterAnswers'];
  readonly #natsServer: AuditMiddlewareOptions['natsServer'];
  readonly #logCopies = new WeakMap<Caller, LogCopy>();
  #finishedWrites: FinishedWrite[] = [];
  #lastCaller: CallOrigin & { readonly natsServer?: string | undefined; readonly fields: string } = {
    fields: '',
  };
  #keepAlives = { calls: 0, sinceMs: 0 };

  constructor({ log, clock, reads, required, natsServer, afterAnswers }: AuditMiddlewareOptions) {
    this.#natsServer = natsServer;
    this.#afterResponses = afterAnswers;
    this.#log = log;
    this.#clock = clock;
    this.#reads = reads;
    this.#required = required;
  }

  /** @throws KvError UNAVAILABLE if auditing is required and the call cannot be recorded */
  begin({ operation }: ServiceCall): void {
    if (!this.#required || this.#log.accepts || !this.#shouldRecord(auditLevelOf(operation))) return;
    this.#log.refused(auditNameOf(operation));
    throw new KvError(
      'UNAVAILABLE',
      'request rejected: this node cannot write its audit log, and audit.required is set',
      { details: { reason: 'auditRequired' } },
    );
  }

  end(call: ServiceCall, tookMs: number, error: unknown, answer: unknown): void {
    const { operation } = call;
    if (operation === 'write' && error === undefined && this.#afterResponses !== undefined) {
      if (this.#finishedWrites.push({ call, tookMs, answer }) === 1) this.#afterResponses(this.#recordWrites);
      return;
    }
    const importance = auditLevelOf(operation);
    const isWanted = this.#shouldRecord(importance);
    if (error === undefined && !isWanted) {
      if (importance === 'counted') this.#countKeepAlive();
      return;
    }
    const result = outcomeCode(error, answer);
    if (!isWanted && !isDenial(result)) return;
    // Skip the listener's internal reads: health checks, and the scan of the keys that a large delete
    // removes.
    if (importance === 'read' && call.identity?.user === '' && call.caller?.door !== 'process') return;
    if (operation === 'archiveLog' && error === undefined && this.#continuesCopy(call, answer as LogPage))
      return;
    this.#recordWrites();
    this.#record(call, tookMs, result, answer);
  }

  /** Whether a page belongs to a copy that is on record. An archiver fetches many pages a second. */
  #continuesCopy({ caller, identity, request }: ServiceCall, { entries }: LogPage): boolean {
    if (caller === undefined || this.#reads) return false;
    const { from } = request as LogPageRequest;
    const [copy, nowMs, user] = [this.#logCopies.get(caller), this.#clock.monotonicMs(), identity?.user];
    // An archiver also rereads recent entries, to compare histories.
    const isCovered = copy !== undefined && copy.user === user && from >= copy.from;
    if (isCovered && (entries.length === 0 || nowMs - copy.recordedMs < COUNTS_INTERVAL_MS)) return true;
    this.#logCopies.set(caller, { user, recordedMs: nowMs, from });
    return false;
  }

  /** Also runs before any other call is recorded, which keeps the records in order. */
  readonly #recordWrites = (): void => {
    const writes = this.#finishedWrites;
    this.#finishedWrites = [];
    for (const { call, tookMs, answer } of writes)
      this.#record(call, tookMs, outcomeCode(undefined, answer), answer);
  };

  #record(call: ServiceCall, tookMs: number, result: string, answer: unknown): void {
    const { operation } = call;
    const described = describeCall(call, answer);
    const who = this.#callerFields(call, answer);
    const revision = revisionOf(operation, answer);
    const revisionField = revision === undefined ? '' : `,"revision":${revision}`;
    const took = Math.round(tookMs * 10) / 10;
    const { context } = call;
    // The id needs no escaping, because request_contexts.ts restricts its characters.
    const request = context?.id === undefined ? '' : `,"request":"${context.id}"`;
    const outcome = `,"result":"${result}"${revisionField},"tookMs":${took}`;
    const what = `,"operation":"${described.operation}"${described.fields}`;
    this.#log.add(described.operation, `"event":"call"${who}${request}${what}${outcome}`);
  }

  /** Records the finished writes and the count of keep-alives. */
  flush(): void {
    this.#recordWrites();
    const { calls, sinceMs } = this.#keepAlives;
    if (calls === 0) return;
    this.#keepAlives = { calls: 0, sinceMs: 0 };
    const since = new Date(sinceMs).toISOString();
    this.#log.add(
      'leaseKeepAlive',
      `"event":"counted","operation":"leaseKeepAlive","calls":${calls},"from":"${since}"`,
    );
  }

  /** Caches the last result, because consecutive calls usually come from one connection. */
  #callerFields(call: ServiceCall, answer: unknown): string {
    const { operation, caller } = call;
    const natsServer = caller?.door === 'nats' ? this.#natsServer?.() : undefined;
    if (operation === 'auth.authenticate') return callerFields(call, natsServer, call.request);
    const identity =
      operation === 'auth.renew' ? (answer as LoginResult | undefined)?.identity : call.identity;
    const last = this.#lastCaller;
    if (identity !== last.identity || caller !== last.caller || natsServer !== last.natsServer)
      this.#lastCaller = {
        identity,
        caller,
        natsServer,
        fields: callerFields({ identity, caller }, natsServer),
      };
    return this.#lastCaller.fields;
  }

  #shouldRecord(importance: AuditLevel): boolean {
    return importance === 'always' || (importance === 'read' && this.#reads);
  }

  #countKeepAlive(): void {
    const nowMs = this.#clock.wallMs();
    if (this.#keepAlives.calls === 0) this.#keepAlives.sinceMs = nowMs;
    this.#keepAlives.calls++;
    if (Math.abs(nowMs - this.#keepAlives.sinceMs) >= COUNTS_INTERVAL_MS) this.flush();
  }
}

/** Operations that return a plain revision number. */
const RETURNS_REVISION: readonly string[] = ['compact', 'quotas.set', 'quotas.remove'];

function revisionOf(operation: string, answer: unknown): number | undefined {
  if (typeof answer === 'number') return RETURNS_REVISION.includes(operation) ? answer : undefined;
  const revision =
    typeof answer === 'object' && answer !== null ? Reflect.get(answer, 'revision') : undefined;
  return typeof revision === 'number' ? revision : undefined;
}

type Options = Pick<AuditMiddlewareOptions, 'log' | 'clock' | 'reads' | 'natsServer'>;

export function withRecordedWatches(service: Service, options: Options): Service {
  return {
    ...service,
    auth: withRecordedCertificates(service.auth, options),
    async watch(request, sink, call) {
      // Format the fields now, because the request's bytes are valid only during this call.
      const fields = `${callerFields(call ?? {}, options.natsServer?.())},"operation":"watchEnd"${describeCall({ operation: 'watch', request }, undefined).fields}`;
      const watch = new RecordedWatch(options, fields, sink);
      return watch.wrapHandle(await service.watch(request, watch, call));
    },
  };
}

/** The heap of a `RecordedWatch` and its handle, without the text of its fields. */
const RECORDED_WATCH_BYTES = 800;

class RecordedWatch implements WatchSink {
  readonly #options: Options;
  readonly #fields: string;
  readonly #sink: WatchSink;
  readonly #sinceMs: number;
  #ended = false;

  constructor(options: Options, fields: string, sink: WatchSink) {
    this.#options = options;
    this.#fields = fields;
    this.#sink = sink;
    this.#sinceMs = options.clock.monotonicMs();
  }

  get heapBytes(): number {
    return RECORDED_WATCH_BYTES + this.#fields.length + (this.#sink.heapBytes ?? 0);
  }

  wrapHandle(handle: WatchHandle): WatchHandle {
    return {
      fromRevision: handle.fromRevision,
      resume: () => handle.resume(),
      progress: () => handle.progress(),
      cancel: () => {
        handle.cancel();
        this.#recordEnd('OK');
      },
    };
  }

  deliver(batch: Parameters<WatchSink['deliver']>[0]): boolean {
    return this.#sink.deliver(batch);
  }

  pauseIfFull(): boolean {
    return this.#sink.pauseIfFull?.() ?? false;
  }

  end(error: Error): void {
    this.#recordEnd(error instanceof KvError ? error.code : 'INTERNAL');
    this.#sink.end(error);
  }

  #recordEnd(result: string): void {
    if (this.#ended) return;
    this.#ended = true;
    const { log, reads } = this.#options;
    if (!reads && !isDenial(result)) return;
    const tookMs = Math.round(this.#options.clock.monotonicMs() - this.#sinceMs);
    log.add('watchEnd', `"event":"call"${this.#fields},"result":"${result}","tookMs":${tookMs}`);
  }
}

function withRecordedCertificates(auth: AuthService, { log }: Options): AuthService {
  return {
    ...auth,
    identifyCertificate(commonName, caller) {
      try {
        return auth.identifyCertificate(commonName, caller);
      } catch (error) {
        const result = error instanceof KvError ? error.code : 'INTERNAL';
        const who = callerFields({ caller }, undefined, commonName);
        log.add('certificate', `"event":"call"${who},"operation":"certificate","result":"${result}"`);
        throw error;
      }
    },
  };
}
