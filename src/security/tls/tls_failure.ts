/**
 * Translates TLS connection failures into actionable error messages.
 *
 * In TLS 1.3, the client finishes its handshake before the node checks the client certificate. A rejection
 * therefore arrives later, as an alert or a closed connection.
 */
import { KvError } from '../../foundation/errors.ts';

/** OpenSSL errors that indicate a peer that does not use TLS. */
const NO_TLS = /WRONG_VERSION_NUMBER|PACKET_LENGTH_TOO_LONG|HTTP_REQUEST/;
const NOT_TRUSTED = /^(CERT_|CRL_|SELF_SIGNED|DEPTH_ZERO|UNABLE_TO_|INVALID_CA|INVALID_PURPOSE|PATH_LENGTH)/;

/** @param isSecured Whether the client had completed its side of the handshake. */
export function tlsFailure(cause: Error, isSecured: boolean): KvError {
  if (cause instanceof KvError) return cause;
  const code = 'code' in cause && typeof cause.code === 'string' ? cause.code : '';
  // For a failed write, the OpenSSL reason appears only in the message.
  const reason = `${code} ${cause.message}`.toUpperCase().replaceAll(' ', '_');
  if (code === 'ERR_TLS_CERT_ALTNAME_INVALID')
    return new KvError(
      'AUTH_FAILED',
      `the node's certificate is not for the host that was dialed: ${cause.message}; tls.serverName names another`,
      { cause },
    );
  if (NOT_TRUSTED.test(code))
    return new KvError(
      'AUTH_FAILED',
      `the node's certificate is not trusted (${code}): name the authority that has issued it, as ca or caFile, or --cacert`,
      { cause },
    );
  if (reason.includes('CERTIFICATE_REQUIRED'))
    return new KvError(
      'AUTH_FAILED',
      'the node wants a certificate of its clients: give one with its key, as cert and key, or --cert and --key',
      { cause },
    );
  if (reason.includes('ALERT_PROTOCOL_VERSION'))
    return new KvError('UNSUPPORTED', 'the other side does not speak TLS 1.3', { cause });
  const [alert] = /ALERT_[A-Z_]+/.exec(reason) ?? [];
  if (alert !== undefined)
    return new KvError('AUTH_FAILED', `the node refuses the certificate of this client (${alert})`, {
      cause,
    });
  if (NO_TLS.test(reason))
    return new KvError(
      'UNSUPPORTED',
      'the other side does not speak TLS: connect without tls, --cacert and https://',
      { cause },
    );
  return isSecured ? closedAfterHandshake(cause) : new KvError('UNAVAILABLE', cause.message, { cause });
}

/** The cause is ambiguous: the node may be shutting down, or may have rejected the client certificate. */
export function closedAfterHandshake(cause?: Error): KvError {
  return new KvError(
    'UNAVAILABLE',
    "the node closed the connection right after the TLS handshake: it may refuse this client's certificate, its log says why",
    { cause },
  );
}
