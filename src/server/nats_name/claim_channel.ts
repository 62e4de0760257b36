/**
 * Carries the claims to a cluster name between nodes (docs/reference/nats_protocol.md#claims).
 *
 * There are two ways, because NATS permissions may deny one:
 * - A subject that all nodes with the name subscribe to.
 * - The node's subject for packets from itself. Every node may use it, and it reaches a namesake.
 *
 * Invariant: under the documented permissions, no client can publish to a subject that a claim is read from.
 */
import type { BusMessage, BusSubscription } from '../../foundation/nats/bus.ts';
import type { NatsBus } from '../../foundation/nats/nats_bus.ts';
import { subjectsOf } from '../../foundation/nats/subjects.ts';
import type { Logger } from '../../foundation/observability/logger.ts';
import { type Claim, decodeClaim, encodeClaim } from './claims.ts';

/** No node has this name. */
const ALL_NODES = '@all';

interface ClaimChannelOptions {
  readonly bus: NatsBus;
  readonly cluster: string;
  readonly own: Pick<Claim, 'node' | 'run'>;
  readonly logger: Logger;
  readonly receive: (claim: Claim) => void;
}

export class ClaimChannel {
  readonly #options: ClaimChannelOptions;
  readonly #targets: readonly string[];
  readonly #subscriptions: readonly BusSubscription[];

  constructor(options: ClaimChannelOptions) {
    const { bus, cluster, own, logger } = options;
    const { peer } = subjectsOf(cluster);
    this.#options = options;
    const [toAll, toNamesakes] = [peer(ALL_NODES, own.node), peer(own.node, own.node)];
    const fromAll = peer(ALL_NODES, '*');
    this.#targets = [toAll, toNamesakes];
    bus.tolerateDenials([toAll, toNamesakes, fromAll], (subject) =>
      logger.info(
        `NATS permissions deny ${subject}, so this node may not notice another store with the same nats.cluster`,
      ),
    );
    const onClaim = ({ data }: BusMessage): void => {
      const claim = decodeClaim(data);
      if (claim !== undefined && claim.run !== own.run) options.receive(claim);
    };
    this.#subscriptions = [bus.subscribe(fromAll, onClaim), bus.subscribe(toNamesakes, onClaim)];
  }

  announce(claim: Claim): void {
    const { bus } = this.#options;
    for (const subject of this.#targets) if (!bus.isDenied(subject)) bus.publish(subject, encodeClaim(claim));
  }

  close(): void {
    for (const subscription of this.#subscriptions) subscription.close();
  }
}
