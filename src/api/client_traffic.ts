/**
 * Counts client connections and their bytes, by protocol.
 *
 * The byte counters of open sockets are read on demand, so counting adds no cost per chunk.
 */
import type { ByteStream, Listen } from '../foundation/streams/byte_stream.ts';

/** kvorum: the binary protocol; http: etcd and REST; nats: the binary protocol over a NATS server. */
type ClientProtocol = 'kvorum' | 'http' | 'nats';

class ProtocolTraffic {
  accepted = 0;
  readonly open = new Set<ByteStream>();
  /** Byte totals of closed connections. */
  #received = 0;
  #sent = 0;

  add(stream: ByteStream): void {
    this.accepted++;
    this.open.add(stream);
    stream.on('close', () => {
      if (!this.open.delete(stream)) return;
      this.#received += stream.bytesRead ?? 0;
      this.#sent += stream.bytesWritten ?? 0;
    });
  }

  get receivedBytes(): number {
    let bytes = this.#received;
    for (const { bytesRead = 0 } of this.open) bytes += bytesRead;
    return bytes;
  }

  get sentBytes(): number {
    let bytes = this.#sent;
    for (const { bytesWritten = 0 } of this.open) bytes += bytesWritten;
    return bytes;
  }
}

export class ClientTraffic {
  readonly protocols: Readonly<Record<ClientProtocol, ProtocolTraffic>> = {
    kvorum: new ProtocolTraffic(),
    http: new ProtocolTraffic(),
    nats: new ProtocolTraffic(),
  };

  /** Counts a connection until it is closed. */
  add(protocol: ClientProtocol, stream: ByteStream): void {
    this.protocols[protocol].add(stream);
  }

  /** Wraps `listen` so that accepted connections are counted. */
  wrapListen(protocol: ClientProtocol, listen: Listen): Listen {
    return (address, events) =>
      listen(address, {
        failed: (error) => events.failed(error),
        accept: (stream) => {
          this.add(protocol, stream);
          events.accept(stream);
        },
      });
  }
}
