/** Formats the caller's user name, authentication method and origin as JSON fields. */
import type { Identity } from '../security/identity.ts';
import type { Caller } from '../service/caller.ts';
import { jsonText, toAuditText } from './audit_text.ts';

export interface CallOrigin {
  readonly identity?: Identity | undefined;
  readonly caller?: Caller | undefined;
}

/**
 * Returns the JSON fields, each preceded by a comma.
 * @param claimedUser The unverified user name from a login attempt.
 */
export function callerFields({ identity, caller }: CallOrigin, claimedUser?: unknown): string {
  let fields = '';
  if (typeof claimedUser === 'string') fields = textField('user', claimedUser);
  else if (identity !== undefined && identity.user !== '') {
    // A certificate identity never expires, whereas a password login issues a token that does.
    const isCertificate = identity.expiresAtMs === 0 && caller?.certificateName === identity.user;
    fields = `${textField('user', identity.user)},"by":"${isCertificate ? 'certificate' : 'token'}"`;
  }
  if (caller === undefined) return fields;
  fields += `,"door":"${caller.door}"`;
  if (caller.address !== undefined) fields += textField('address', caller.address);
  if (caller.certificateName !== undefined) fields += textField('certificate', caller.certificateName);
  return fields;
}

const textField = (name: string, text: string): string => `,"${name}":${jsonText(toAuditText(text))}`;
