/** What a node needs of a `PeerTransport`, as cases for any test runner. */
import { invalidArgument } from '../src/foundation/errors.ts';
import { ConformanceLab, type LabStream, type TransportFactory } from './conformance_lab.ts';

/** One test of a transport, from `transportConformance`. Any test runner can run it. */
export interface ConformanceCase {
  readonly name: string;
  /** Rejects with an error that says what the transport did wrong. */
  readonly run: () => Promise<void>;
}

/** The options of `transportConformance`. */
export interface ConformanceOptions {
  /** How long a case waits without progress. Defaults to 3 seconds, a node's limit for a handshake. */
  readonly timeoutMs?: number | undefined;
}

/**
 * Returns the cases that Kvorum's own transports pass. Each creates its transports, and closes them.
 * @throws KvError INVALID_ARGUMENT
 */
export function transportConformance(
  create: TransportFactory,
  options?: ConformanceOptions,
): ConformanceCase[] {
  const { timeoutMs = 3_000, ...others } = { ...options };
  if (typeof create !== 'function')
    throw invalidArgument('transportConformance takes a function that returns a new transport for a name');
  if (!Number.isFinite(timeoutMs) || timeoutMs <= 0 || Object.keys(others).length > 0)
    throw invalidArgument('transportConformance has one option: timeoutMs, a positive number');
  return Object.entries(CASES).map(([name, check]) => ({
    name,
    async run() {
      const lab = new ConformanceLab(create, timeoutMs);
      // A failure to close must not hide the failure of the case.
      const outcomes = [
        ...(await Promise.allSettled([check(lab)])),
        ...(await Promise.allSettled([lab.close()])),
      ];
      for (const outcome of outcomes) if (outcome.status === 'rejected') throw outcome.reason;
    },
  }));
}

const MIB = 1024 * 1024;
/** How long a case watches for something that must not happen. */
const WATCH_MS = 200;

const connected = async (lab: ConformanceLab): Promise<[LabStream, LabStream]> =>
  lab.connect(await lab.node(), await lab.node());

const hasEnded = (lab: ConformanceLab, end: LabStream, cause: string): Promise<void> =>
  lab.until(() => end.ending !== undefined, `after ${cause}, the other end emitted neither end nor close`);

const CASES: Readonly<Record<string, (lab: ConformanceLab) => Promise<unknown>>> = {
  async 'connects two nodes in both directions'(lab) {
    const [a, b] = [await lab.node(), await lab.node()];
    await Promise.all([lab.connect(a, b), lab.connect(b, a)]);
  },

  async 'delivers many small writes in order and once'(lab) {
    const [dialer, acceptor] = await connected(lab);
    const sizeOf = (write: number): number => 1 + (write % 100);
    await Promise.all([
      lab.transfer(dialer, acceptor, 25_000, sizeOf),
      lab.transfer(acceptor, dialer, 25_000, sizeOf),
    ]);
  },

  async 'keeps the order when small writes follow large ones'(lab) {
    const [dialer, acceptor] = await connected(lab);
    await lab.transfer(dialer, acceptor, MIB, (write) => (write % 2 === 0 ? 60_000 : 9));
  },

  async 'delivers 4 MiB in both directions at once'(lab) {
    const [dialer, acceptor] = await connected(lab);
    await Promise.all([lab.transfer(dialer, acceptor, 4 * MIB), lab.transfer(acceptor, dialer, 4 * MIB)]);
  },

  async 'delivers a write without waiting for more'(lab) {
    const [dialer, acceptor] = await connected(lab);
    for (let round = 0; round < 10; round++) {
      await lab.transfer(dialer, acceptor, 1);
      await lab.transfer(acceptor, dialer, 1);
    }
  },

  async 'keeps connections apart, also two between the same nodes'(lab) {
    const nodes = [await lab.node(), await lab.node(), await lab.node()];
    const pairs: [LabStream, LabStream][] = [];
    for (const from of [...nodes, ...nodes])
      for (const to of nodes) if (from !== to) pairs.push(await lab.connect(from, to));
    pairs.shift()![0].stream.destroy();
    await Promise.all(pairs.map(([dialer, acceptor]) => lab.transfer(dialer, acceptor, 50_000, () => 1_000)));
  },

  async 'loses nothing while the receiver does not read'(lab) {
    const [dialer, acceptor] = await connected(lab);
    const bytes = lab.noise(6 * MIB);
    acceptor.stream.pause();
    void dialer.send(bytes);
    await lab.holdsWithin(() => dialer.ending !== undefined, WATCH_MS);
    acceptor.stream.resume();
    await lab.receive(acceptor, bytes, dialer);
  },

  async 'delivers the last bytes before the end of a stream'(lab) {
    const [dialer, acceptor] = await connected(lab);
    const bytes = lab.noise(500);
    void acceptor.send(bytes).then(() => acceptor.stream.end());
    await lab.receive(dialer, bytes, acceptor);
    await hasEnded(lab, dialer, 'end() of an accepted stream');
  },

  async 'ends a stream when its other end is destroyed'(lab) {
    const [a, b] = [await lab.node(), await lab.node()];
    const [first, second] = [await lab.connect(a, b), await lab.connect(a, b)];
    first[0].stream.destroy();
    await hasEnded(lab, first[1], 'destroy() of a dialed stream');
    second[1].stream.destroy();
    await hasEnded(lab, second[0], 'destroy() of an accepted stream');
  },

  async 'accepts nothing after its listener has closed'(lab) {
    const [a, b] = [await lab.node(), await lab.node()];
    await lab.stop(b);
    // The dial may fail in any way, or never complete.
    const [dial] = await Promise.allSettled([lab.dial(a, b, WATCH_MS)]);
    if (dial.status === 'fulfilled') void dial.value.send(lab.noise(32));
    if (await lab.holdsWithin(() => b.accepted.length > 0, WATCH_MS))
      throw new Error('accept was called after close()');
  },

  async 'listens and dials again after its listener has closed'(lab) {
    const [a, b] = [await lab.node(), await lab.node()];
    await lab.connect(a, b);
    await lab.stop(b);
    await lab.listen(b);
    await Promise.all([lab.connect(a, b), lab.connect(b, a)]);
  },
};
