/** Rows with clients that cost almost nothing, for the figures on a server's own overhead (bars.ts). */
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { connect } from 'node:net';
import { connect as connectTls, createSecureContext } from 'node:tls';
import { HttpClient } from '../../harness/http_client.ts';
import { loadCount, VALUE_BYTES } from '../../harness/load.ts';
import { certificateOf, HOST, must, type Place, type Rows, randomText, scaled } from './side.ts';

const CALLERS = 256;

export async function assertListening(port: number): Promise<void> {
  const socket = connect(port, HOST);
  await once(socket, 'connect');
  socket.destroy();
}

export function pemOf({ certs }: Place) {
  const [ca, cert, key] = Object.values(certificateOf(certs, 'client-root')).map((file) =>
    readFileSync(file),
  );
  return { ca: ca!, cert: cert!, key: key! };
}

/** The same load for any client: 256 callers, and values of 1 KiB. */
export function manyCallerRows(
  place: Place,
  put: (key: string, value: Buffer) => Promise<unknown>,
  get: (key: string) => Promise<Uint8Array | undefined>,
): Rows {
  const [keys, value] = [scaled(place, 10_000), Buffer.from(randomText(VALUE_BYTES))];
  const write = (n: number) => put(`many-${n % keys}`, value);
  const read = async (n: number) => must((await get(`many-${n % keys}`))?.length === VALUE_BYTES);
  return {
    [`put of 1 KiB, by ${CALLERS}`]: () => ({ callers: CALLERS, call: write, check: () => read(0) }),
    [`get of 1 KiB, by ${CALLERS}`]: () =>
      loadCount(CALLERS, keys, write).then(() => ({ callers: CALLERS, call: read })),
  };
}

export function bareHttpRows(place: Place): Rows {
  const client = new HttpClient(place.ports[0]!, CALLERS);
  const put = (key: string, value: Buffer) => client.request('PUT', `/v1/kv/${key}`, value);
  return manyCallerRows(place, put, (key) => client.request('GET', `/v1/kv/${key}`));
}

/** A full handshake of mutual TLS. It reuses one secure context, as Kvorum's client does. */
export function handshakeRows(place: Place): Rows {
  const secureContext = createSecureContext(pemOf(place));
  const call = async (): Promise<void> => {
    const socket = connectTls({ host: HOST, port: place.ports[0]!, secureContext });
    await once(socket, 'secureConnect');
    await once(socket.end().resume(), 'close');
  };
  return { handshake: () => ({ call }) };
}
