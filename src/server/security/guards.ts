/** Opens a server's security components (client TLS, peer TLS, JWT) before the node starts. */
import type { Config } from '../../config.ts';
import type { Logger } from '../../observability/logger.ts';
import type { Ports } from '../../ports.ts';
import type { JwtTokens } from '../../security/jwt/jwt_port.ts';
import { type ClientTls, openClientTls } from './client_tls.ts';
import { openJwt } from './jwt.ts';
import { openPeerTls, type PeerTls } from './peer_tls.ts';

export interface Guards {
  readonly tls: ClientTls;
  /** Undefined if peers connect without TLS. */
  readonly peerTls: PeerTls | undefined;
  /** Undefined if only simple tokens are used. */
  readonly jwt: JwtTokens | undefined;
  close(): void;
}

/** @throws KvError CONFIG_INVALID; nothing is left open */
export async function openGuards(config: Config, ports: Ports, logger: Logger): Promise<Guards> {
  const opened: { close(): void }[] = [];
  const keep = <T extends { close(): void } | undefined>(guard: T): T => {
    if (guard !== undefined) opened.unshift(guard);
    return guard;
  };
  const close = (): void => {
    for (const guard of opened) guard.close();
  };
  try {
    return {
      tls: keep(openClientTls({ config, ports, logger })),
      peerTls: keep(openPeerTls(config, ports, logger)),
      jwt: keep(await openJwt(config, ports, logger)),
      close,
    };
  } catch (error) {
    close();
    throw error;
  }
}
