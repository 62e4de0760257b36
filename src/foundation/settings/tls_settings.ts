/** TLS settings for client and peer connections. */
import * as z from 'zod';
import { isNatsName } from '../address.ts';

const file = (description: string) => z.string().min(1).optional().describe(description);

const MODES = ['off', 'both', 'require'] as const;

export const tls = z.strictObject({
  certFile: file(
    'Certificate that clients are shown, in PEM, followed by those between it and its authority. Files of this section are reread when they change.',
  ),
  keyFile: file('Private key of `certFile`, which only the user of the node may read.'),
  trustedCaFile: file("Authorities that clients' certificates must come from."),
  crlFile: file(
    "Revoked certificates of clients, as the authorities' revocation lists. Default: `revoked.pem` beside `trustedCaFile`, once it exists.",
  ),
  clientCertAuth: z
    .enum(['no', 'optional', 'yes'])
    .optional()
    .describe(
      'Whether clients must show a certificate. Its common name is the user, where the client names no other. Default: `yes` with `trustedCaFile`, as in etcd, else `no`.',
    ),
  mode: z
    .enum(MODES)
    .optional()
    .describe(
      'Whether clients use TLS: `off`, `both` (plain connections are taken, too, while clients are switched), `require`. Default: `require` with a certificate, else `off`.',
    ),
});

export const peerTls = z.strictObject({
  certFile: file(
    'Certificate that this node shows to other nodes, for both ends of a connection. Files of this section are reread when they change.',
  ),
  keyFile: file('Private key of `certFile`, which only the user of the node may read.'),
  trustedCaFile: file("Authorities that other nodes' certificates must come from."),
  crlFile: file(
    "Revoked certificates of nodes, as the authorities' revocation lists. Default: `revoked.pem` beside `trustedCaFile`, once it exists.",
  ),
  cluster: z
    .string()
    .refine(isNatsName, 'must be up to 64 letters, digits, - and _')
    .default('main')
    .describe(
      "Name of this cluster in its nodes' certificates (`kvorum://CLUSTER/ID`): nodes of clusters with other names are refused, even with the same authority.",
    ),
  allowedCn: file('Common name that the certificates of other nodes must have, as in etcd.'),
  allowedHostname: file('Host that the certificates of other nodes must be for, as in etcd.'),
  mode: z
    .enum(MODES)
    .optional()
    .describe(
      'Whether nodes use TLS between them: `off`, `both` (plain connections are taken, and made to nodes that have no TLS yet), `require`. Default: `require` with a certificate, else `off`.',
    ),
});
