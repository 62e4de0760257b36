/**
 * etcd's `/health` endpoint: checks that the node has no alarm and can serve reads. The Kubernetes probes are
 * in api/probes/.
 */
import type { Alarm } from '../../../kv/model/maintenance_command.ts';
import type { Service } from '../../../service/service.ts';
import type { Page } from '../../probes/probe_pages.ts';
import { readFailure } from '../../probes/read_check.ts';

export async function healthPage(service: Service, query: URLSearchParams): Promise<Page> {
  const excluded = new Set(query.getAll('exclude').map((alarm) => alarm.toUpperCase()));
  const serializable = query.get('serializable') === 'true';
  const reason = activeAlarm(service, excluded) ?? (await checkReads(service, serializable));
  const body = reason === undefined ? { health: 'true' } : { health: 'false', reason };
  return { status: reason === undefined ? 200 : 503, type: 'application/json', body: JSON.stringify(body) };
}

function activeAlarm(service: Service, excluded: ReadonlySet<string>): string | undefined {
  const isCorrupt = hasAlarm(service, 'corrupt') || service.status().health === 'CORRUPT';
  if (isCorrupt && !excluded.has('CORRUPT')) return 'ALARM CORRUPT';
  const isFull = hasAlarm(service, 'nospace') || service.status().health === 'NO_SPACE';
  return isFull && !excluded.has('NOSPACE') ? 'ALARM NOSPACE' : undefined;
}

async function checkReads(service: Service, serializable: boolean): Promise<string | undefined> {
  if (serializable) return readFailure(service, 'eventual');
  return service.summary().leader === 0 ? 'RAFT NO LEADER' : readFailure(service, 'linearizable');
}

const hasAlarm = (service: Service, type: Alarm['type']): boolean =>
  service.status().alarms.some((alarm) => alarm.type === type);
