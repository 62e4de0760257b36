/** TLS options of the client API. */

/** Certificates and keys as PEM data or as file paths. Files are reloaded when they change. */
export interface TlsOptions {
  /** CAs trusted to issue the nodes' certificates. Default: the CAs built into Node.js. */
  readonly ca?: string | Uint8Array | undefined;
  /** The client certificate. Its common name is the user name. Requires `key` or `keyFile`. */
  readonly cert?: string | Uint8Array | undefined;
  readonly key?: string | Uint8Array | undefined;
  readonly caFile?: string | undefined;
  readonly certFile?: string | undefined;
  readonly keyFile?: string | undefined;
  /** The name that the nodes' certificates must match. Default: the dialed host. */
  readonly serverName?: string | undefined;
}
