/**
 * Protected mode: while authentication is disabled, a node serves only loopback clients and those with a
 * verified certificate. The others, called strangers here, get the reason in their own protocol.
 *
 * Invariants:
 * - Probes and metrics stay public, because they hold no keys.
 * - A node that may have missed `auth enable` refuses with a retryable error.
 * - Disabling authentication ends the streams of strangers before the next command is applied.
 * - An anonymous stranger never gets a call that needs a right, whatever state this node has applied.
 */
import type { RejectionLog } from '../../api/admission/rejection_log.ts';
import { CODE, GrpcError } from '../../api/etcd/status.ts';
import type { HttpHandler, HttpResponse } from '../../api/http/exchange.ts';
import { sendProblem } from '../../api/rest/routing/problem.ts';
import { KvError } from '../../foundation/errors.ts';
import type { Config } from '../../foundation/settings/config.ts';
import type { AuthTable } from '../../kv/auth/auth.ts';
import type { RemoteEnd } from '../../service/caller.ts';
import { CALLS, type CallName } from '../../service/calls.ts';
import type { Middleware, ServiceCall } from '../../service/pipeline.ts';
import type { Service } from '../../service/service.ts';
import { clientTlsMode } from './client_tls.ts';

/** How long a stranger waits while this node asks the leader whether authentication is enabled. */
const CATCH_UP_MS = 500;
const PUBLIC_PAGE = /^\/(health|version|metrics|(livez|readyz|startupz)(\/\w+)?)$/;
const GRPC_HEALTH = '/grpc.health.v1.Health/';
const GATEWAY_PATH = /^\/v3(alpha|beta)?\//;

export const PROTECTED =
  'protected mode: without authentication or a client certificate, this node serves only loopback. Run `kvorum auth enable` on its machine, or start it with --certs-dir, or with --insecure (server.insecure) if you trust the network';

const isRemote = (host: string | undefined): boolean =>
  host !== undefined && !host.startsWith('127.') && host !== '::1' && !host.startsWith('::ffff:127.');

export class ProtectedMode implements Middleware {
  readonly #isLifted: boolean;
  readonly #auth: AuthTable;
  readonly #service: Service;
  readonly #rejections: RejectionLog;

  constructor({ server, tls }: Config, auth: AuthTable, service: Service, rejections: RejectionLog) {
    const { mode, clientCertificates } = clientTlsMode(tls);
    this.#isLifted = server.insecure === 'yes' || (mode === 'require' && clientCertificates === 'yes');
    this.#auth = auth;
    this.#service = service;
    this.#rejections = rejections;
  }

  readonly isStranger = ({ remoteAddress, certificateName }: RemoteEnd): boolean =>
    !this.#isLifted && certificateName === undefined && isRemote(remoteAddress);

  /** Calls `dismiss` whenever the users or roles change and authentication is disabled. */
  whenDisabled(dismiss: () => void): void {
    const { onChange } = this.#auth;
    this.#auth.onChange = () => {
      onChange?.();
      if (!this.#auth.enabled) dismiss();
    };
  }

  /**
   * Covers the calls that pass the listeners. The node repeats a denied check after catching up, and would
   * serve an anonymous call if authentication turned out to be disabled.
   */
  begin({ caller, identity, operation }: ServiceCall): void {
    if (this.#isLifted || caller === undefined || caller.certificateName !== undefined) return;
    if (!isRemote(caller.address) || caller.door === 'nats') return;
    if (!this.#auth.enabled) throw refusal('PERMISSION_DENIED');
    if (identity === undefined && CALLS[operation as CallName].needs !== 'nothing')
      throw new KvError('USER_EMPTY', 'authentication is enabled, but the request has no credentials');
  }

  /** For Kvorum's protocol, whose clients stop retrying a connection after AUTH_FAILED. */
  readonly connectionRefusal = (remote: RemoteEnd): Promise<KvError | undefined> | undefined =>
    this.#isBarred(remote) ? this.#refusalOnceCurrent(remote, 'AUTH_FAILED') : undefined;

  readonly grpcRefusal = (remote: RemoteEnd, path: string): GrpcError | undefined => {
    if (!this.#isBarred(remote) || path.startsWith(GRPC_HEALTH)) return undefined;
    this.#record(remote);
    const { leader, divertsClients } = this.#service.summary();
    return grpcError(refusal(leader === 0 || divertsClients ? 'UNAVAILABLE' : 'PERMISSION_DENIED'));
  };

  guardHttp(handler: HttpHandler): HttpHandler {
    return (request, response) => {
      if (!this.#isBarred(request.remote) || PUBLIC_PAGE.test(request.path))
        return handler(request, response);
      void this.#refusalOnceCurrent(request.remote, 'PERMISSION_DENIED').then((error) => {
        if (error === undefined) handler(request, response);
        else if (GATEWAY_PATH.test(request.path)) sendGatewayError(response, error);
        else sendProblem(response, error);
      });
    };
  }

  #isBarred(remote: RemoteEnd): boolean {
    return !this.#auth.enabled && this.isStranger(remote);
  }

  /** Catches up first, because a follower or a starting node may not have applied `auth enable` yet. */
  async #refusalOnceCurrent(remote: RemoteEnd, code: RefusalCode): Promise<KvError | undefined> {
    const error = await this.#service.auth.status({ timeoutMs: CATCH_UP_MS }).then(
      () => refusal(code),
      () => refusal('UNAVAILABLE'),
    );
    if (this.#auth.enabled) return undefined;
    this.#record(remote);
    return error;
  }

  #record({ remoteAddress }: RemoteEnd): void {
    this.#rejections.record('protected', PROTECTED, remoteAddress);
  }
}

type RefusalCode = 'AUTH_FAILED' | 'PERMISSION_DENIED' | 'UNAVAILABLE';

function refusal(code: RefusalCode): KvError {
  const doubt = code === 'UNAVAILABLE' ? 'this node cannot tell yet whether authentication is enabled; ' : '';
  return new KvError(code, doubt + PROTECTED, { details: { reason: 'protectedMode' } });
}

/** Keeps the message, which etcd's own "permission denied" would replace. */
const grpcError = ({ code, message }: KvError): GrpcError =>
  new GrpcError(code === 'UNAVAILABLE' ? CODE.UNAVAILABLE : CODE.PERMISSION_DENIED, message);

function sendGatewayError(response: HttpResponse, error: KvError): void {
  const { code, message } = grpcError(error);
  const status = code === CODE.UNAVAILABLE ? 503 : 403;
  response.send(status, 'application/json', JSON.stringify({ error: message, message, code }));
}
