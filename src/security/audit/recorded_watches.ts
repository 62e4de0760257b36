/**
 * Audits two events that the middleware pipeline does not see: the end of a watch, and a client certificate
 * that matches no user.
 *
 * Invariant: the end of each started watch is recorded once. If reads are not audited, it is recorded only
 * when the user lost access to the keys.
 */
import { KvError } from '../../foundation/errors.ts';
import type { AuthService, Service, WatchHandle, WatchSink } from '../../service/service.ts';
import type { AuditMiddlewareOptions } from './audit_middleware.ts';
import { callerFields } from './caller_fields.ts';
import { isDenial } from './denials.ts';
import { describeCall } from './described_call.ts';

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
