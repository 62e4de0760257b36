/** grpc.health.v1.Health. The node reports SERVING if it knows a leader and its disk accepts writes. */
import type { Ports, TimerHandle } from '../../../foundation/ports.ts';
import { conditionOf, isHealthy } from '../../../service/condition.ts';
import type { Service } from '../../../service/service.ts';
import { HealthCheckRequest, HealthCheckResponse, ServingStatus } from '../messages/health.ts';
import { type ServiceTable, type StreamCall, type StreamHandler, streaming, unary } from '../method.ts';
import { CODE, GrpcError } from '../status.ts';

const POLL_INTERVAL_MS = 1_000;

/** @param hasService returns true if the named service exists. The empty name refers to the whole server. */
export function healthService(
  service: Service,
  ports: Ports,
  hasService: (name: string) => boolean,
): ServiceTable {
  const statusOf = (name: string): number => {
    if (name !== '' && !hasService(name)) return ServingStatus.values.SERVICE_UNKNOWN;
    return isServing(service) ? ServingStatus.values.SERVING : ServingStatus.values.NOT_SERVING;
  };
  return {
    name: 'grpc.health.v1.Health',
    methods: [
      unary('Check', HealthCheckRequest, HealthCheckResponse, (request) => {
        const status = statusOf(request.service);
        if (status === ServingStatus.values.SERVICE_UNKNOWN) {
          throw new GrpcError(CODE.NOT_FOUND, 'unknown service');
        }
        return { status };
      }),
      streaming(
        'Watch',
        HealthCheckRequest,
        HealthCheckResponse,
        false,
        (call) => new HealthWatch(statusOf, ports, call),
      ),
    ],
  };
}

export function isServing(service: Service): boolean {
  const { leader, blamesDisk } = service.summary();
  if (leader === 0) return false;
  const condition = conditionOf(service.status());
  // A process that gets too little processor time only stops leading.
  return isHealthy(condition.pace === 'slow' && !blamesDisk ? { ...condition, pace: 'prompt' } : condition);
}

class HealthWatch implements StreamHandler<{ service: string }> {
  readonly #statusOf: (name: string) => number;
  readonly #ports: Ports;
  readonly #call: StreamCall<{ status: number }>;
  #timer: TimerHandle | undefined;
  #lastStatus = -1;

  constructor(statusOf: (name: string) => number, ports: Ports, call: StreamCall<{ status: number }>) {
    this.#statusOf = statusOf;
    this.#ports = ports;
    this.#call = call;
  }

  message(request: { service: string }): void {
    this.#sendIfChanged(request.service);
    this.#timer = this.#ports.timers.every(POLL_INTERVAL_MS, () => this.#sendIfChanged(request.service));
  }

  onHalfClose(): void {}

  onClose(): void {
    this.#timer?.cancel();
  }

  onDrain(): void {}

  #sendIfChanged(name: string): void {
    const status = this.#statusOf(name);
    if (status === this.#lastStatus) return;
    this.#lastStatus = status;
    this.#call.send({ status });
  }
}
