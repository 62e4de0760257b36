/** Sends any payload and headers to a call's subject. */
import { headers, type Msg, type NatsConnection } from '@nats-io/transport-node';
import { subjectsOf } from '../../../../src/foundation/nats/subjects.ts';

export const SUBJECTS = subjectsOf('main');

export interface NatsRequest {
  readonly call: string;
  readonly data?: string | Uint8Array;
  readonly fields?: Readonly<Record<string, string>>;
}

export function sendNats(client: NatsConnection, request: NatsRequest, timeoutMs: number): Promise<Msg> {
  const { call, data = '', fields = {} } = request;
  const given = headers();
  for (const [name, value] of Object.entries(fields)) given.set(name, value);
  return client.request(SUBJECTS.call(call), data, { timeout: timeoutMs, headers: given });
}
