/** Loads the JWT library lazily, only if JSON Web Tokens are configured. */

import type { Logger } from '../../../foundation/observability/logger.ts';
import type { Ports } from '../../../foundation/ports.ts';
import type { Config } from '../../../foundation/settings/config.ts';
import { parseTokenSetting } from '../../../foundation/settings/token_setting.ts';
import type { JwtTokens } from '../../../security/jwt/jwt_port.ts';

/**
 * Returns undefined if only simple tokens are configured.
 * @throws KvError CONFIG_INVALID
 */
export async function openJwt(
  { auth }: Config,
  ports: Ports,
  logger: Logger,
): Promise<JwtTokens | undefined> {
  if (auth.jwks === undefined && parseTokenSetting(auth.token) === undefined) return undefined;
  const { openJwtTokens } = await import('../../../security/jwt/jwt_tokens.ts');
  return openJwtTokens(auth, ports, logger);
}
