/**
 * Validates a client's TLS certificate and extracts its user name.
 *
 * Validation runs after the handshake. A rejection during the handshake gives the client only an alert code,
 * and often not even that.
 *
 * Invariant: if certificates are required, only clients with a valid one are accepted. Node reports a resumed
 * session as authorized even if it began without a certificate, so its presence is checked too.
 */
import type { TLSSocket } from 'node:tls';
import { KvError, messageOf } from '../../foundation/errors.ts';
import { namesOf } from '../certificates/names.ts';

const MAX_DISPLAY_NAME_LENGTH = 64;

/** Whether clients must present a certificate. With 'optional', a presented one must still be valid. */
export type ClientCertificates = 'no' | 'optional' | 'yes';

export interface CertificateCheck {
  /** The user name. Undefined if there is no certificate or it has no common name. */
  readonly name: string | undefined;
  /** Why the client is rejected, or undefined if it is accepted. */
  readonly refusal: KvError | undefined;
}

/** @param invalid Why the certificate failed verification, if it did. */
export function checkClientCertificate(
  socket: TLSSocket,
  policy: ClientCertificates,
  invalid: string | undefined,
): CertificateCheck {
  if (policy === 'no') return { name: undefined, refusal: undefined };
  const certificate = socket.getPeerX509Certificate();
  if (certificate === undefined) {
    const refusal =
      policy === 'yes'
        ? new KvError(
            'AUTH_FAILED',
            'the node wants a certificate of its clients: give one with its key, as cert and key, or --cert and --key',
          )
        : undefined;
    return { name: undefined, refusal };
  }
  let name: string | undefined;
  let problem = invalid;
  try {
    // The empty name is reserved for the cluster's internal identity.
    name = namesOf(certificate.raw).commonName || undefined;
  } catch (error) {
    problem ??= messageOf(error);
  }
  if (problem === undefined) return { name, refusal: undefined };
  const subject = name === undefined ? 'this client' : JSON.stringify(name.slice(0, MAX_DISPLAY_NAME_LENGTH));
  return {
    name,
    refusal: new KvError('AUTH_FAILED', `the node refuses the certificate of ${subject}: ${problem}`),
  };
}
