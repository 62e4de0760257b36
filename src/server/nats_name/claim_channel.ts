/**
 * Carries the claims to a cluster name between nodes (docs/internals/formats/nats_protocol.md#claims).
 *
 * There are three ways, because NATS permissions may deny some, and releases up to 0.6.0 send no claims:
 * - A subject that all nodes with the name subscribe to.
 * - The node's subject for packets from itself. Every node may use it, and it reaches a node of the
 *   same name. There a probe finds a node of an earlier release.
 * - The NATS services API, whose answers stand in for the claims of earlier releases.
 *
 * Invariant: under the documented permissions, no client can publish to a subject that a claim is read from.
 */
import { fieldsOf } from '../../foundation/is_object.ts';
import type { BusMessage, BusSubscription } from '../../foundation/nats/bus.ts';
import type { NatsBus } from '../../foundation/nats/nats_bus.ts';
import { CLAIMS_INBOX, subjectsOf } from '../../foundation/nats/subjects.ts';
import type { Logger } from '../../foundation/observability/logger.ts';
import { type Claim, claimOf, decodeClaim, encodeClaim, encodeProbe, UNKNOWN_CLUSTER } from './claims.ts';

/** No node has this name. */
const ALL_NODES = '@all';
const PING = '$SRV.PING.kvorum';

interface ClaimChannelOptions {
  readonly bus: NatsBus;
  readonly cluster: string;
  readonly own: Pick<Claim, 'node' | 'run'>;
  readonly logger: Logger;
  /** @param isPolled True if the claim is renewed only by `poll`. */
  readonly receive: (claim: Claim, isPolled: boolean) => void;
}

export class ClaimChannel {
  readonly #options: ClaimChannelOptions;
  readonly #inbox: string;
  readonly #toNamesakes: string;
  readonly #targets: readonly string[];
  readonly #subscriptions: readonly BusSubscription[];

  constructor(options: ClaimChannelOptions) {
    const { bus, cluster, own, logger } = options;
    const { peer } = subjectsOf(cluster);
    this.#options = options;
    this.#inbox = `${CLAIMS_INBOX}${own.run}`;
    const [toAll, toNamesakes] = [peer(ALL_NODES, own.node), peer(own.node, own.node)];
    const fromAll = peer(ALL_NODES, '*');
    this.#toNamesakes = toNamesakes;
    this.#targets = [toAll, toNamesakes];
    bus.tolerateDenials([toAll, toNamesakes, fromAll, this.#inbox, PING], (subject) =>
      logger.info(
        `NATS permissions deny ${subject}, so this node may not notice another store with the same nats.cluster`,
      ),
    );
    const onClaim = ({ data }: BusMessage): void => {
      const claim = decodeClaim(data, own.node);
      if (claim !== undefined && claim.run !== own.run)
        options.receive(claim, claim.clusterId === UNKNOWN_CLUSTER);
    };
    this.#subscriptions = [
      bus.subscribe(fromAll, onClaim),
      bus.subscribe(toNamesakes, onClaim),
      bus.subscribe(this.#inbox, (message) => this.#onServiceResponse(message)),
    ];
  }

  announce(claim: Claim): void {
    const { bus } = this.#options;
    for (const subject of this.#targets) if (!bus.isDenied(subject)) bus.publish(subject, encodeClaim(claim));
  }

  /** Probes for nodes of releases up to 0.6.0, which send no claims. */
  poll(): void {
    const { bus } = this.#options;
    const subject = this.#toNamesakes;
    if (!bus.isDenied(subject)) bus.publish(subject, encodeProbe(), { reply: subject });
    this.#request(PING);
  }

  close(): void {
    for (const subscription of this.#subscriptions) subscription.close();
  }

  #request(subject: string): void {
    const { bus } = this.#options;
    if (!bus.isDenied(PING) && !bus.isDenied(this.#inbox))
      bus.publish(subject, new Uint8Array(0), { reply: this.#inbox });
  }

  /** Only the answer to STATS tells when a node started. It is large, so a PING finds the nodes first. */
  #onServiceResponse({ data }: BusMessage): void {
    // The server's "no responders" has no data.
    if (data.length === 0) return;
    const { metadata, started } = fieldsOf(JSON.parse(Buffer.from(data).toString()));
    const { cluster, clusterId, node: id } = fieldsOf(metadata);
    if (cluster !== this.#options.cluster) return;
    const nodeId = Number(id);
    if (typeof started !== 'string') {
      if (Number.isSafeInteger(nodeId)) this.#request(`$SRV.STATS.kvorum.${cluster}-${nodeId}`);
      return;
    }
    // Such a node does not tell its node name, or whether it has a leader.
    const assumed = { node: `${clusterId}-${nodeId}`, run: `${clusterId}-${nodeId}`, state: 'serving' };
    const claim = claimOf({ ...assumed, clusterId, nodeId, sinceMs: Date.parse(started) });
    if (claim !== undefined) this.#options.receive(claim, true);
  }
}
