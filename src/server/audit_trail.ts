/**
 * Wires the audit log and its middleware into a server. Without a configured directory, auditing is off and
 * has no overhead.
 */
import { resolve } from 'node:path';
import { messageOf } from '../foundation/errors.ts';
import type { Bus } from '../foundation/nats/bus.ts';
import type { Logger } from '../foundation/observability/logger.ts';
import type { Metrics } from '../foundation/observability/metrics/registry.ts';
import type { Ports } from '../foundation/ports.ts';
import { checkPrivateFile, readSecretFile } from '../foundation/process/private_file.ts';
import type { AuditSettings } from '../foundation/settings/config_schema.ts';
import { VERSION } from '../foundation/version.ts';
import type { MemberReplaced } from '../node/node_options.ts';
import { AuditLog } from '../security/audit/audit_log.ts';
import { AuditMiddleware, withRecordedWatches } from '../security/audit/audit_middleware.ts';
import { jsonText, textField, toAuditText } from '../security/audit/audit_text.ts';
import { HeadSigner } from '../security/audit/chain.ts';
import type { Middleware } from '../service/pipeline.ts';
import type { Service } from '../service/service.ts';
import { NodeDisk } from '../storage/disk/node_disk.ts';
import type { OnRefusedCertificate } from './security/client_tls.ts';

export interface AuditTrail {
  /** Must come before any middleware that can reject a call, so that rejections are recorded too. */
  readonly middleware: readonly Middleware[];
  /** Wraps the service for the APIs, so that the end of each watch is recorded. */
  wrapService(service: Service): Service;
  addMetrics(metrics: Metrics): void;
  /** Records an automatic member replacement, which has no client call to audit. */
  recordReplacement(change: MemberReplaced): void;
  /** Records a certificate that is refused before its client reaches an API. */
  readonly recordRefusedCertificate: OnRefusedCertificate;
  /** Call after the listeners are closed. Never throws. */
  close(): Promise<void>;
}

interface AuditTrailOptions {
  readonly ports: Ports;
  readonly logger: Logger;
  readonly nodeId: number;
  readonly clusterId: string;
  readonly bus?: Bus | undefined;
}

const NO_AUDIT_TRAIL: AuditTrail = {
  middleware: [],
  wrapService: (service) => service,
  addMetrics: () => undefined,
  recordReplacement: () => undefined,
  recordRefusedCertificate: () => undefined,
  close: async () => undefined,
};

/** @throws KvError CONFIG_INVALID, LOCKED, CORRUPT */
export async function openAuditTrail(
  settings: AuditSettings,
  { ports, logger, nodeId, clusterId, bus }: AuditTrailOptions,
): Promise<AuditTrail> {
  if (settings.directory === undefined) return NO_AUDIT_TRAIL;
  const signer = settings.signKeyFile === undefined ? undefined : signerOf(settings.signKeyFile, logger);
  // Resolve the path now, because the application may change its working directory.
  const directory = resolve(settings.directory);
  const log = await AuditLog.open({ directory, settings, disk: new NodeDisk(), ports, logger, signer });
  const options = {
    log,
    clock: ports.clock,
    natsServer: () => bus?.server,
    reads: settings.reads === 'yes',
    required: settings.required === 'yes',
  };
  const { reads, required } = options;
  const startFields = {
    node: nodeId,
    cluster: clusterId,
    version: VERSION,
    reads,
    required,
    signed: signer !== undefined,
  };
  log.add('start', `"event":"start",${JSON.stringify(startFields).slice(1, -1)}`);
  const middleware = new AuditMiddleware({ ...options, afterAnswers: (run) => ports.timers.afterIo(run) });
  return {
    middleware: [middleware],
    wrapService: (service) => withRecordedWatches(service, options),
    addMetrics: (metrics) => addAuditMetrics(metrics, log),
    recordReplacement({ member, by, silentMs, error }) {
      const address = jsonText(toAuditText(member.peerAddress));
      const memberFields = `"member":${member.id},"peerAddress":${address},"replacement":${by.id}`;
      const silentSeconds = Math.round(silentMs / 1_000);
      log.add(
        'memberReplace',
        `"event":"cluster","operation":"memberReplace",${memberFields},"silentSeconds":${silentSeconds},"outcome":"${error?.code ?? 'OK'}"`,
      );
    },
    recordRefusedCertificate(name, address, reason) {
      const who = textField('user', name) + textField('address', address);
      const outcome = `"result":"AUTH_FAILED"${textField('reason', reason)}`;
      log.add('certificate', `"event":"call"${who},"operation":"certificate",${outcome}`);
    },
    async close() {
      middleware.flush();
      log.add('stop', '"event":"stop"');
      await log.close();
    },
  };
}

/** Reads the key again for each signature. `keyName` names the key of the last signature. */
function signerOf(file: string, logger: Logger): Pick<HeadSigner, 'keyName' | 'sign'> {
  let signer = loadSigner(file);
  let lastProblem: string | undefined;
  return {
    get keyName() {
      return signer.keyName;
    },
    sign(head) {
      try {
        signer = loadSigner(file);
        lastProblem = undefined;
      } catch (error) {
        const why = messageOf(error);
        if (why !== lastProblem)
          logger.warn('audit.signKeyFile is unusable: signing with the previous key', { why });
        lastProblem = why;
      }
      return signer.sign(head);
    },
  };
}

function loadSigner(file: string): HeadSigner {
  checkPrivateFile(file);
  return new HeadSigner(readSecretFile(file), file);
}

function addAuditMetrics(metrics: Metrics, log: AuditLog): void {
  metrics.counter(
    'kvorum_audit_records_total',
    'Records accepted for the audit log.',
    () => log.stats.recorded,
  );
  metrics.counter(
    'kvorum_audit_omitted_total',
    'Audit records dropped because the buffer was full.',
    () => log.stats.omitted,
  );
  metrics.counter(
    'kvorum_audit_refused_calls_total',
    'Calls that were refused because the audit log could not record them.',
    () => log.stats.refused,
  );
  metrics.gauge(
    'kvorum_audit_waiting_bytes',
    'Bytes of records that wait to be written to the audit log.',
    () => log.stats.waitingBytes,
  );
  metrics.gauge('kvorum_audit_failing', '1 while the audit log cannot be written.', () =>
    Number(log.stats.isFailing),
  );
}
