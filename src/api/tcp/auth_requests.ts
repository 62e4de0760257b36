/** Handles the TCP door's requests for authentication, users and roles. */
import type { Identity } from '../../service/identity.ts';
import type { CallOptions, LoginResult, Service } from '../../service/service.ts';
import type { ByteReader, ByteWriter } from '../../wire/bytes/varint.ts';
import {
  readAuthRequest,
  readCredentials,
  writeAuthStatus,
  writeNames,
  writeRole,
  writeUser,
} from '../../wire/client/client_auth_codec.ts';
import { OPCODE } from '../../wire/client/client_frames.ts';

export const isAuthOpcode = (opcode: number): boolean =>
  opcode >= OPCODE.AUTHENTICATE && opcode <= OPCODE.ROLE_LIST;

/** The connection state that AUTHENTICATE updates. */
export interface AuthenticatedConnection {
  identity: Identity | undefined;
}

/**
 * Handles an auth request and returns a function that writes the response payload. AUTHENTICATE sets the
 * connection's identity, and renews the token if a valid one is sent.
 * @throws KvError PROTOCOL for a malformed payload, or any service error
 */
export async function handleAuth(
  service: Service,
  opcode: number,
  reader: ByteReader,
  connection: AuthenticatedConnection,
  options: CallOptions,
): Promise<(out: ByteWriter) => void> {
  const { auth } = service;
  switch (opcode) {
    case OPCODE.AUTHENTICATE: {
      const { token, identity } = await authenticate(service, reader, options);
      connection.identity = identity;
      return (out) => out.string(token).varint(identity.expiresAtMs);
    }
    case OPCODE.AUTH_CHANGE: {
      const request = readAuthRequest(reader);
      reader.expectEnd();
      await auth.change(request, options);
      return () => undefined;
    }
    case OPCODE.AUTH_STATUS: {
      reader.expectEnd();
      const status = await auth.status(options);
      return (out) => writeAuthStatus(out, status);
    }
    case OPCODE.USER_GET: {
      const user = await auth.user(readName(reader), options);
      return (out) => writeUser(out, user);
    }
    case OPCODE.ROLE_GET: {
      const role = await auth.role(readName(reader), options);
      return (out) => writeRole(out, role);
    }
    default: {
      reader.expectEnd();
      const names = await (opcode === OPCODE.USER_LIST ? auth.users(options) : auth.roles(options));
      return (out) => writeNames(out, names);
    }
  }
}

async function authenticate(
  { auth }: Service,
  reader: ByteReader,
  options: CallOptions,
): Promise<LoginResult> {
  const credentials = readCredentials(reader);
  reader.expectEnd();
  return 'token' in credentials
    ? auth.renew(credentials.token, options)
    : auth.authenticate(credentials.user, credentials.password, options);
}

function readName(reader: ByteReader): string {
  const name = reader.string();
  reader.expectEnd();
  return name;
}
