/**
 * etcd's Election service, which runs the client-side election recipe on the server. The client keeps its own
 * lease alive.
 */
import { storedKey, userKey } from '../../../kv/model/keyspace.ts';
import type { Ports } from '../../../ports.ts';
import { announce, firstOf, leave, lineOf, type QueueEntry } from '../../../recipes/lock_queue.ts';
import { observeLine } from '../../../recipes/observe.ts';
import type { StoredRecord } from '../../../record.ts';
import { type Contender, recipeStoreOf } from '../../contender.ts';
import { Turnstile } from '../../turnstile.ts';
import { etcdError } from '../etcd_errors.ts';
import {
  CampaignRequest,
  CampaignResponse,
  type LeaderKey,
  LeaderRequest,
  LeaderResponse,
  ProclaimRequest,
  ProclaimResponse,
  ResignRequest,
  ResignResponse,
} from '../messages/lease.ts';
import {
  type CallContext,
  type Method,
  type ServiceTable,
  type StreamCall,
  type StreamHandler,
  streaming,
  unary,
} from '../method.ts';
import { CODE, GrpcError } from '../status.ts';
import { type EtcdContext, Headers, keyValueOf, laterCallOptionsOf } from './context/etcd_context.ts';
import { LeaderCheck } from './context/leader_check.ts';
import { contenderOf, recipeError } from './recipe_calls.ts';

type Leader = ReturnType<typeof LeaderKey.create>;
type Observed = ReturnType<typeof LeaderResponse.create>;

export function electionService(context: EtcdContext, ports: Ports): ServiceTable {
  return {
    name: 'v3electionpb.Election',
    methods: [...candidates(context, ports), ...observers(context, ports)],
  };
}

function candidates({ service }: EtcdContext, ports: Ports): Method[] {
  const headers = new Headers(service);
  const begin = (call: CallContext): Contender => {
    headers.requireLeader(call);
    return contenderOf(service, ports, call);
  };
  return [
    unary('Campaign', CampaignRequest, CampaignResponse, async ({ name, lease: given, value }, call) => {
      try {
        const { createRevision: rev, key, lease } = await begin(call).win(name, given, value);
        return { header: headers.header(), leader: { name, key: userKey(key), rev, lease } };
      } catch (error) {
        throw recipeError(error, 'election: session is expired');
      }
    }),
    unary('Proclaim', ProclaimRequest, ProclaimResponse, async ({ leader, value }, call) => {
      const place = placeOf(leader);
      const { done, revision } = await announce(begin(call).store, place, value);
      if (!done) throw new GrpcError(CODE.UNKNOWN, 'election: not leader');
      return { header: headers.header(revision) };
    }),
    unary('Resign', ResignRequest, ResignResponse, async ({ leader }, call) => {
      const place = placeOf(leader);
      const { revision } = await leave(begin(call).store, place);
      return { header: headers.header(revision) };
    }),
  ];
}

function observers({ service }: EtcdContext, ports: Ports): Method[] {
  const headers = new Headers(service);
  return [
    unary('Leader', LeaderRequest, LeaderResponse, async ({ name }, call) => {
      const { record, revision } = await firstOf(contenderOf(service, ports, call).store, lineOf(name));
      if (record === undefined) throw new GrpcError(CODE.UNKNOWN, 'election: no leader');
      return { header: headers.header(revision), kv: keyValueOf(record) };
    }),
    streaming('Observe', LeaderRequest, LeaderResponse, false, (call) => {
      const leader = new LeaderCheck(headers, call.context, ports, (error) => call.end(error));
      return new Observation(call, headers, leader, async function* (name, signal) {
        const { identity, caller } = await laterCallOptionsOf(service, call.context);
        yield* observeLine(recipeStoreOf(service, ports, { identity, caller }), lineOf(name), signal);
      });
    }),
  ];
}

/**
 * Converts a client's leader key to its queue entry.
 * @throws GrpcError
 */
function placeOf(leader: Leader | undefined): QueueEntry {
  if (leader === undefined) throw new GrpcError(CODE.UNKNOWN, '"leader" field must be provided');
  if (leader.key.length === 0) throw etcdError('EmptyKey');
  // No key has such a create revision, and comparing with 0 would match a missing key.
  if (leader.rev <= 0) throw new GrpcError(CODE.UNKNOWN, 'election: not leader');
  return { key: storedKey(leader.key), createRevision: leader.rev, lease: leader.lease };
}

/** Streams leader changes at the client's pace. A slow client may miss intermediate changes. */
class Observation implements StreamHandler<{ name: Uint8Array }> {
  readonly #call: StreamCall<Observed>;
  readonly #headers: Headers;
  readonly #observe: (name: Uint8Array, signal: AbortSignal) => AsyncIterable<StoredRecord>;
  readonly #leader: LeaderCheck;
  readonly #stop = new AbortController();
  readonly #turnstile = new Turnstile();

  constructor(
    call: StreamCall<Observed>,
    headers: Headers,
    leader: LeaderCheck,
    observe: (name: Uint8Array, signal: AbortSignal) => AsyncIterable<StoredRecord>,
  ) {
    this.#call = call;
    this.#headers = headers;
    this.#leader = leader;
    this.#observe = observe;
  }

  message({ name }: { name: Uint8Array }): void {
    this.#run(name).then(
      () => this.#call.end(),
      (error: unknown) => this.#call.end(error),
    );
  }

  clientEnded(): void {}

  over(): void {
    this.#leader.end();
    this.#stop.abort();
    this.#turnstile.open();
  }

  roomAgain(): void {
    this.#turnstile.open();
  }

  async #run(name: Uint8Array): Promise<void> {
    const { signal } = this.#stop;
    for await (const record of this.#observe(name, signal)) {
      if (signal.aborted) return;
      this.#call.send({ header: this.#headers.header(record.modRevision), kv: keyValueOf(record) });
      await this.#turnstile.until(() => signal.aborted || this.#call.hasRoom);
    }
  }
}
