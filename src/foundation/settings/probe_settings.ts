/** Settings for health probes and graceful shutdown behind Kubernetes or a load balancer (docs/probes.md). */
import * as z from 'zod';
import { parseAddress } from '../address.ts';

const SECOND = 1_000;

/** Returns HOST:PORT, stripping the `http://` that etcd's `--listen-metrics-urls` uses. */
export const probeAddress = (listen: string): string => listen.replace(/^http:\/\//i, '').replace(/\/$/, '');

function isProbeListen(listen: string): boolean {
  if (listen === 'none') return true;
  try {
    return parseAddress(probeAddress(listen)).port >= 0;
  } catch {
    // The schema's own error message describes the allowed format.
    return false;
  }
}

export const probes = z.strictObject({
  listen: z
    .string()
    .refine(isProbeListen, 'must be HOST:PORT, perhaps after http://, or none')
    .default('none')
    .describe(
      'One more port, without TLS and users, that answers from the first moment of a start: `/livez`, `/readyz`, `/startupz`, `/health`, `/version` and `/metrics`, and nothing else.',
    ),
  drainMs: z
    .number()
    .int()
    .min(0)
    .max(600 * SECOND)
    .default(0)
    .describe(
      'How long a node that was told to stop still takes clients while `/readyz` fails: load balancers need a while to send them elsewhere.',
    ),
});

export type ProbeSettings = z.infer<typeof probes>;
