/**
 * Fuzzes the request parsers of every protocol, against a node of its own with a heap of 256 MiB and rights
 * enforced. Request number N of a seed is always the same.
 *
 * It fails if the node ends, reports a failure of its own, sends a long error, or keeps `/livez` waiting; or
 * if a count or budget is not back at zero afterwards.
 */
import * as assert from 'uvu/assert';
import { NatsServer } from '../../../support/nats_server.ts';
import { until } from '../../../support/waiting.ts';
import { logIn } from '../clients/http.ts';
import { LivenessProbe } from '../liveness_probe.ts';
import { Inputs, MIB, PREFIX } from '../requests/inputs.ts';
import { SECRET, Target } from '../target.ts';
import { type Addresses, NATS_PAYLOAD_BYTES, PROTOCOLS } from './protocols.ts';

export interface FuzzOptions {
  readonly natsBinary: string;
  readonly seed: number;
  readonly first?: number;
  readonly connections?: number;
  /** Whether to send the request with this number, after so many floods. */
  goesOn(number: number, floods: number): boolean;
}

export interface FuzzReport {
  /** The count and the worst times of the liveness probe. */
  readonly probes: number;
  readonly slowestMs: number;
  readonly busiestMs: number;
  readonly requests: Record<string, number>;
  readonly floods: number;
  /** The requests that took longest, which `--first N --count 1` repeats. */
  readonly longest: readonly string[];
  /** Calls that got through a parser and succeeded, which shows that the requests are not all refused. */
  readonly succeeded: number;
}

export const MAX_STALL_MS = 1_000;
const LAST_PROBE_MS = 60_000;
const CONNECTIONS = 4;
const USER = { user: 'fuzzer', password: `${SECRET}-fuzzer` };
/** The code INTERNAL in JSON or in a NATS header, and gRPC's text for it. */
const INTERNAL_ERROR = /"code":"INTERNAL"|Kvorum-Code: INTERNAL|internal error/;
const LONG_ERROR = /"(detail|message)":"(?:[^"\\\0]|\\u....|\\[^u]){13000}/;

export async function fuzz({
  natsBinary,
  seed,
  first = 0,
  connections = CONNECTIONS,
  goesOn,
}: FuzzOptions): Promise<FuzzReport> {
  const nats = await NatsServer.start(natsBinary, `max_payload: ${NATS_PAYLOAD_BYTES}`);
  const probe = new LivenessProbe();
  const end = new AbortController();
  try {
    const env = {
      // Collecting coverage would slow the node down severalfold.
      NODE_V8_COVERAGE: undefined,
      // The fuzzer and the final check share an address.
      KVORUM_RATES_ADDRESS_FAILED_LOGINS_PER_MINUTE: '0',
    };
    const target = await Target.start({ rights: true, heapMib: 256, env, args: ['--nats', nats.address] });
    const root = await target.connect();
    await root.auth.addUser(USER.user, USER.password);
    await root.auth.addRole(USER.user);
    await root.auth.grant(USER.user, 'readwrite', { prefix: PREFIX });
    await root.auth.grantRole(USER.user, USER.user);
    await root.close();
    const { clients, peers, cluster } = target;
    const to: Addresses = {
      clients,
      peers: peers.split(',')[0]!,
      cluster,
      nats: nats.address,
      token: await logIn(clients, USER),
    };
    const requests: Record<string, number> = {};
    const findings: string[] = [];
    const nodes = [{ endpoint: clients, pid: target.node.command.pid }];
    const seen = await probe.start({ nodes, pauseMs: 50 }, end.signal, ({ problem }) => {
      if (problem !== undefined) findings.push(problem);
    });
    const longest: { readonly number: number; readonly name: string; readonly ms: number }[] = [];
    let [next, floods] = [first, 0];
    const work = async (): Promise<void> => {
      while (findings.length < 10 && goesOn(next, floods)) {
        const number = next++;
        const inputs = new Inputs(Math.imul(seed, 0x9e3779b1) + Math.imul(number, 0x85ebca6b));
        const [name, send] = inputs.pick(Object.entries(PROTOCOLS));
        requests[name] = (requests[name] ?? 0) + 1;
        if (inputs.isFlood) floods++;
        const startedMs = performance.now();
        const answer = await send(inputs, to);
        longest.push({ number, name, ms: Math.round(performance.now() - startedMs) });
        longest.sort((a, b) => b.ms - a.ms).splice(CONNECTIONS + 1);
        const at = answer.search(INTERNAL_ERROR) + 1 || answer.search(LONG_ERROR) + 1;
        if (at > 0)
          findings.push(`request ${number} (${name}): ${JSON.stringify(answer.slice(at - 1, at + 200))}`);
        const ending = target.node.ending();
        if (ending !== undefined)
          findings.push(`the node ended near request ${number} (${name}) with ${ending}`);
      }
    };
    await Promise.all(Array.from({ length: connections }, work));
    const before = seen.counts[0]!;
    await until(() => findings.length > 0 || seen.counts[0]! > before, 'the last probe', LAST_PROBE_MS);
    end.abort();
    assert.is(findings.join('\n'), '');
    const liveness = {
      probes: seen.counts[0]!,
      slowestMs: seen.slowestMs[0]!,
      busiestMs: seen.busiestMs[0]!,
    };
    const succeeded = await target.succeededCalls();
    await target.deleteRange(PREFIX, PREFIX.replace(/\/$/, '0'));
    await target.checkUnharmed({ maxGrowthBytes: 768 * MIB, maxLogBytes: MIB });
    return { ...liveness, requests, floods, succeeded, longest: longest.map((one) => JSON.stringify(one)) };
  } finally {
    await Promise.all([nats.stop(), probe.stop()]);
  }
}
