/** Opens a server's security components (client TLS, peer TLS, JWT) before the node starts. */

import type { Logger } from '../../../foundation/observability/logger.ts';
import type { Ports } from '../../../foundation/ports.ts';
import type { Config } from '../../../foundation/settings/config.ts';
import type { JwtTokens } from '../../../security/jwt/jwt_port.ts';
import { type ClientTls, openClientTls } from './client_tls.ts';
import { openJwt } from './jwt.ts';
import { openPeerTls, type PeerTls } from './peer_tls.ts';

export interface ServerSecurity {
  readonly tls: ClientTls;
  /** Undefined if peers connect without TLS. */
  readonly peerTls: PeerTls | undefined;
  /** Undefined if only simple tokens are used. */
  readonly jwt: JwtTokens | undefined;
  close(): void;
}

/** @throws KvError CONFIG_INVALID; nothing is left open */
export async function openSecurity(config: Config, ports: Ports, logger: Logger): Promise<ServerSecurity> {
  const opened: { close(): void }[] = [];
  const track = <T extends { close(): void } | undefined>(component: T): T => {
    if (component !== undefined) opened.unshift(component);
    return component;
  };
  const close = (): void => {
    for (const component of opened) component.close();
  };
  try {
    const tls = track(openClientTls({ config, ports, logger }));
    const peerTls = track(openPeerTls(config, ports, logger));
    return { tls, peerTls, jwt: track(await openJwt(config, ports, logger)), close };
  } catch (error) {
    close();
    throw error;
  }
}
