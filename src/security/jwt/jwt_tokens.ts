/**
 * Sets up JWT support from the settings: the cluster's own tokens, an external issuer's, or both. This module
 * is loaded only if JWTs are configured.
 */
import { decodeJwt, type JWTPayload } from 'jose';
import type { Logger } from '../../foundation/observability/logger.ts';
import type { Ports } from '../../foundation/ports.ts';
import type { AuthSettings } from '../../foundation/settings/config_schema.ts';
import { parseTokenSetting } from '../../foundation/settings/token_setting.ts';
import { ClusterTokens } from './cluster_tokens.ts';
import { IssuerTokens } from './issuer_tokens.ts';
import type { CheckedToken, IssuedToken, JwtTokens } from './jwt_port.ts';
import { invalidTokenError, throwTokenError } from './verification.ts';

/** @throws KvError CONFIG_INVALID if a key file is missing or contains no suitable key */
export async function openJwtTokens(
  settings: AuthSettings,
  ports: Ports,
  logger: Logger,
): Promise<JwtTokens> {
  const jwtSettings = parseTokenSetting(settings.token);
  const { jwks, issuer } = settings;
  let keysVersion = 0;
  let opened: JwtTokens | undefined;
  const changed = (): void => {
    keysVersion++;
    opened?.onKeysChanged?.();
  };
  const base = { ports, logger, changed };
  const own = jwtSettings === undefined ? undefined : await ClusterTokens.open(jwtSettings, base);
  let external: IssuerTokens | undefined;
  try {
    external = jwks === undefined ? undefined : await IssuerTokens.open(settings, { ...base, jwks });
  } catch (error) {
    own?.close();
    throw error;
  }
  opened = {
    issues: jwtSettings === undefined ? 'simple' : jwtSettings.privateKey === undefined ? 'nothing' : 'jwt',
    get keysVersion() {
      return keysVersion;
    },
    async issue(user, generation, revision): Promise<IssuedToken> {
      if (own === undefined) throw new Error('cannot issue a JWT: this node is configured for simple tokens');
      return own.issue(user, generation, revision);
    },
    async check(token, acceptsExpired): Promise<CheckedToken> {
      // Tokens in etcd's format have no `iss` claim.
      const tokens =
        external !== undefined && (own === undefined || claimsOf(token).iss === issuer) ? external : own;
      if (tokens === undefined) throw invalidTokenError('this token type is not configured');
      const exp = acceptsExpired === true ? claimsOf(token).exp : undefined;
      const nowMs = ports.clock.wallMs();
      return tokens.check(token, typeof exp === 'number' && exp > 0 ? Math.min(nowMs, exp * 1_000) : nowMs);
    },
    close() {
      own?.close();
      external?.close();
    },
  };
  return opened;
}

/**
 * Reads the unverified claims. Use them only to choose how the token is verified.
 * @throws KvError UNAUTHENTICATED
 */
function claimsOf(token: string): JWTPayload {
  try {
    return decodeJwt(token);
  } catch (error) {
    return throwTokenError(error);
  }
}
