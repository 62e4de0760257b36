/** Builds the middleware that logs slow calls and records spans for traced calls. */

import { BoundedWarnings } from '../../foundation/observability/bounded_warnings.ts';
import type { Logger } from '../../foundation/observability/logger.ts';
import type { Tracer } from '../../foundation/observability/tracing/tracer.ts';
import type { Clock } from '../../foundation/ports.ts';
import type { Config } from '../../foundation/settings/config.ts';
import type { Middleware } from '../../service/pipeline.ts';
import type { Service } from '../../service/service.ts';
import { SlowCalls } from './slow_calls.ts';
import { TraceCalls } from './trace_calls.ts';

export interface ObserverOptions {
  readonly config: Config;
  readonly logger: Logger;
  readonly clock: Clock;
  readonly service: Pick<Service, 'summary'>;
  readonly tracer: Tracer | undefined;
}

export function callObservers({ config, logger, clock, service, tracer }: ObserverOptions): Middleware[] {
  const observers: Middleware[] = [];
  const { slowCallMs: slowMs } = config.log;
  if (slowMs > 0) {
    const warnings = new BoundedWarnings(logger, clock);
    observers.push(new SlowCalls({ slowMs, warnings, summary: () => service.summary() }));
  }
  if (tracer !== undefined) observers.push(new TraceCalls(tracer, service.summary().nodeId));
  return observers;
}
