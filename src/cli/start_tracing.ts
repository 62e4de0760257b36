/**
 * Starts the OpenTelemetry SDK for `kvorum serve` if the standard OTEL_ variables enable tracing.
 *
 * The SDK is not a dependency. It is resolved from the working directory, then from this package. Only traces
 * are exported: metrics stay at `/metrics`, and logs go to the normal logger.
 */
import { createRequire } from 'node:module';
import { join } from 'node:path';
import { messageOf } from '../foundation/errors.ts';
import { type OpenTelemetry, otelTracer } from '../foundation/observability/tracing/otel_tracer.ts';
import type { Tracer } from '../foundation/observability/tracing/tracer.ts';
import { realPorts } from '../foundation/real_ports.ts';

const SDK = '@opentelemetry/sdk-node';
const API = '@opentelemetry/api';
const INSTALL = `npm install ${API}@~1.10 ${SDK}@~0.303.0`;
/** The longest that an unreachable collector can delay shutdown. */
const FLUSH_TIMEOUT_MS = 2_000;

type Variables = Readonly<Record<string, string | undefined>>;

export interface Tracing {
  readonly tracer: Tracer;
  /** Flushes the remaining spans, with a timeout. */
  stop(): Promise<void>;
}

interface Sdk {
  start(): void;
  shutdown(): Promise<void>;
}
interface SdkModule {
  readonly NodeSDK: new (options: Readonly<Record<string, unknown>>) => Sdk;
}

/**
 * Follows OpenTelemetry's rules: exporter names and booleans are case-insensitive, and empty variables count
 * as unset.
 */
export function wantsTraces(variables: Variables): boolean {
  const settingOf = (name: string): string => variables[name]?.trim().toLowerCase() ?? '';
  if (settingOf('OTEL_SDK_DISABLED') === 'true') return false;
  const exporter = settingOf('OTEL_TRACES_EXPORTER');
  if (exporter !== '') return exporter !== 'none';
  return ['OTEL_EXPORTER_OTLP_ENDPOINT', 'OTEL_EXPORTER_OTLP_TRACES_ENDPOINT'].some(
    (name) => settingOf(name) !== '',
  );
}

/**
 * Returns undefined if tracing is not enabled or cannot start. A failure is reported to `note` in one line.
 */
export function startTracing(
  variables: Variables,
  folders: readonly string[],
  note: (line: string) => void,
): Tracing | undefined {
  if (!wantsTraces(variables)) return undefined;
  for (const folder of folders) {
    const requireFrom = createRequire(join(folder, 'any.js'));
    let path: string;
    try {
      path = requireFrom.resolve(SDK);
    } catch {
      // The SDK is not installed in this folder. Try the next.
      continue;
    }
    try {
      // Load the same copy of the API that the SDK uses.
      const api: OpenTelemetry = createRequire(path)(API);
      const { NodeSDK }: SdkModule = createRequire(path)(path);
      const sdk = new NodeSDK({
        ...defaultServiceName(variables),
        metricReaders: [],
        logRecordProcessors: [],
      });
      sdk.start();
      return { tracer: otelTracer(api, realPorts().clock), stop: () => shutDownSdk(sdk, note) };
    } catch (error) {
      note(`tracing is disabled: ${SDK} in ${folder} failed to start: ${messageOf(error)}`);
      return undefined;
    }
  }
  note(`tracing is disabled: OTEL_... variables are set, but ${SDK} is not installed: ${INSTALL}`);
  return undefined;
}

function defaultServiceName(variables: Variables): { readonly serviceName?: string } {
  const named =
    variables['OTEL_SERVICE_NAME'] || /\bservice\.name=/.test(variables['OTEL_RESOURCE_ATTRIBUTES'] ?? '');
  return named ? {} : { serviceName: 'kvorum' };
}

async function shutDownSdk(sdk: Sdk, note: (line: string) => void): Promise<void> {
  let timer: NodeJS.Timeout | undefined;
  const timeout = new Promise<void>((resolve) => {
    timer = setTimeout(resolve, FLUSH_TIMEOUT_MS);
  });
  const flushed = sdk.shutdown().catch((error) => note(`the last traces were not sent: ${messageOf(error)}`));
  await Promise.race([flushed, timeout]);
  clearTimeout(timer);
}
