/** Formats the caller's user name, authentication method and origin as JSON fields. */

import type { Caller } from '../../service/caller.ts';
import type { Identity } from '../../service/identity.ts';
import { textField } from './audit_text.ts';

export interface CallOrigin {
  readonly identity?: Identity | undefined;
  readonly caller?: Caller | undefined;
}

/**
 * Returns the JSON fields, each preceded by a comma.
 * @param natsServer HOST:PORT of the node's NATS server, which does not reveal the addresses of its clients.
 * @param claimedUser The unverified user name from a login attempt or a certificate.
 */
export function callerFields(
  { identity, caller }: CallOrigin,
  natsServer?: string,
  claimedUser?: unknown,
): string {
  let fields = '';
  if (typeof claimedUser === 'string') fields = textField('user', claimedUser);
  else if (identity !== undefined && identity.user !== '') {
    // A certificate identity never expires, whereas a password login issues a token that does.
    const isCertificate = identity.expiresAtMs === 0 && caller?.certificateName === identity.user;
    fields = `${textField('user', identity.user)},"by":"${isCertificate ? 'certificate' : 'token'}"`;
  }
  if (caller === undefined) return fields;
  fields += `,"door":"${caller.door}"`;
  const relay = caller.door === 'nats' && natsServer !== undefined ? `nats://${natsServer}` : undefined;
  return (
    fields + textField('address', caller.address ?? relay) + textField('certificate', caller.certificateName)
  );
}
