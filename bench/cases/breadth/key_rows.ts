/** The rows on keys, written once for every interface and peer. A client has those that its calls allow. */
import { setImmediate as nextTurn } from 'node:timers/promises';
import { must, type Place, type Rows, randomText, scaled, times, type Work } from './side.ts';

/** One value in the forms that clients send, so that no call pays for a conversion. */
export type Payload = { readonly text: string; readonly bytes: Buffer };
export type Answer = string | Uint8Array | null | undefined;
/** Waits for a lock or a leadership, and returns the function that gives it up. */
type Acquire = () => Promise<() => Promise<unknown>>;

/** The calls on many keys return how many they have found. */
export interface KeyCalls {
  get(key: string): Answer | Promise<Answer>;
  put(key: string, value: Payload): Promise<unknown>;
  delete?(key: string): Promise<unknown>;
  putWithTtl?(key: string, value: Payload): Promise<unknown>;
  /** Grants a lease, puts the key under it, and revokes it. */
  lease?(key: string, value: Payload): Promise<unknown>;
  /** Reads a key's revision, and writes on that condition. Returns whether it held. */
  swap?(key: string, value: Payload): Promise<boolean>;
  /** These read the value and replace it, in isolation. */
  transaction?(key: string, value: Payload): Promise<unknown>;
  update?(key: string, value: Payload): Promise<unknown>;
  increment?(key: string): Promise<number>;
  batch?(keys: string[], value: Payload): Promise<unknown>;
  getMany?(keys: string[]): Promise<Answer[]>;
  range?(prefix: string, keys: string[]): Promise<number>;
  /** Reads page by page. */
  scan?(prefix: string): Promise<number>;
  count?(prefix: string): Promise<number>;
  deleteRange?(prefix: string): Promise<number>;
  /** Resolves once every later put of the key will be reported. */
  watch?(key: string, onValue: (value: Answer) => void): Promise<unknown>;
  /** The write that a watcher notices. Default: `put`. */
  publish?(key: string, value: Payload): Promise<unknown>;
  /** Returns a contender with a lease of its own. */
  contender?(kind: 'lock' | 'election', name: string): Promise<Acquire>;
}

export const PAGE = 1_000;
const MAX_VALUE_BYTES = 8 << 20;
const MAX_OPERATIONS = 10_000;

function payloadOf(size: number): Payload {
  const text = randomText(size);
  return { text, bytes: Buffer.from(text) };
}

const mustBe = ({ text, bytes }: Payload, answer: Answer): void =>
  must(typeof answer === 'string' ? answer === text : answer instanceof Uint8Array && bytes.equals(answer));

/** @param wanted Selects by title. */
export function keyRows(place: Place, given: KeyCalls, wanted = /./): Rows {
  const calls = given as Required<KeyCalls>;
  const rows: Rows = {};
  /** Every row has keys of its own. */
  function row(
    needs: keyof KeyCalls,
    title: string,
    count: number,
    setUp: (keys: string[], prefix: string) => Work | Promise<Work>,
  ): void {
    const prefix = `${title.replaceAll(/\W+/g, '-')}/`;
    if (needs in given && wanted.test(title))
      rows[title] = () =>
        setUp(
          times(count, (n) => `${prefix}${1e7 + n}`),
          prefix,
        );
  }

  for (const [usual, count, callers] of [
    [100, 200, 32],
    [200_000, 20, 4],
    [2_000_000, 4, 2],
  ] as const) {
    const size = scaled(place, usual, MAX_VALUE_BYTES);
    const value = payloadOf(size);
    const read = async (key: string) => mustBe(value, await calls.get(key));
    const isGone = async (key: string) => must(!(await calls.get(key)));
    const fill = (keys: string[], first = value) => Promise.all(keys.map((key) => calls.put(key, first)));
    const write = (
      needs: keyof KeyCalls,
      title: string,
      by: number,
      call: (key: string) => Promise<unknown>,
      check = read,
    ) =>
      row(needs, `${title} of ${size} B, by ${by}`, count, async (keys) => {
        await fill(keys, payloadOf(1));
        // Callers share no key, so no condition fails.
        const keyOf = (n: number, caller: number) => keys[caller + by * (n % Math.floor(count / by))]!;
        return { callers: by, call: (n, caller) => call(keyOf(n, caller)), check: () => check(keys[0]!) };
      });
    row('get', `get of ${size} B, by ${callers}`, count, async (keys) => {
      await fill(keys);
      return { callers, call: (n) => read(keys[n % count]!) };
    });
    if (usual > 200_000) continue;
    write('put', 'put', callers, (key) => calls.put(key, value));
    write('swap', 'conditional txn', callers, async (key) => must(await calls.swap(key, value)));
    write('transaction', 'transaction', 1, (key) => calls.transaction(key, value));
    write('update', 'update', 1, (key) => calls.update(key, value));
    row('watch', `put of ${size} B until a watcher has it`, 1, async ([key = '']) => {
      let arrive: (answer: Answer) => void;
      await calls.watch(key, (answer) => arrive(answer));
      const next = () => new Promise<Answer>((resolve) => (arrive = resolve));
      return {
        call: async () =>
          mustBe(value, (await Promise.all([next(), (given.publish ?? given.put)(key, value)]))[0]),
      };
    });
    if (usual > 100) continue;
    write('putWithTtl', 'put with a TTL', callers, (key) => calls.putWithTtl(key, value));
    write('lease', 'lease, put and revoke', callers, (key) => calls.lease(key, value), isGone);
    write(
      'delete',
      'put and delete',
      callers,
      (key) => calls.put(key, value).then(() => calls.delete(key)),
      isGone,
    );
  }

  row('increment', 'increment of one key, by 32', 1, ([key = '']) => {
    let made = 0;
    const call = () => calls.increment(key).then(() => made++);
    return { callers: 32, call, check: async () => must((await calls.increment(key)) === made + 1) };
  });

  const small = payloadOf(100);
  /** A row that reads all of its keys, after they were written `writes` times. */
  const reading = (
    needs: keyof KeyCalls,
    title: string,
    count: number,
    read: (prefix: string, keys: string[]) => Promise<number>,
    writes = 1,
  ) =>
    row(needs, title, count, async (keys, prefix) => {
      for (let n = 0; n < writes; n++)
        for (let from = 0; from < count; from += PAGE)
          await calls.batch(keys.slice(from, from + PAGE), small);
      return { call: async () => must((await read(prefix, keys)) === count) };
    });
  for (const count of [10, 1_000].map((usual) => scaled(place, usual, MAX_OPERATIONS))) {
    row('batch', `batch of ${count}`, count, (keys) => ({
      call: () => calls.batch(keys, small),
      check: async () => mustBe(small, await calls.get(keys.at(-1)!)),
    }));
    reading(
      'getMany',
      `getMany of ${count}`,
      count,
      async (_, keys) => (await calls.getMany(keys)).filter((one) => one?.length === 100).length,
    );
    reading('range', `range of ${count}`, count, calls.range);
    reading('range', `range of ${count} rewritten keys`, count, calls.range, scaled(place, 1_000));
    row('deleteRange', `deleteRange of ${count}`, count, (keys, prefix) => ({
      prepare: () => calls.batch(keys, small),
      call: async () => must((await calls.deleteRange(prefix)) === count),
    }));
  }
  const many = scaled(place, 20_000);
  reading('scan', `scan of ${many}`, many, calls.scan);
  reading('count', `count of ${many}`, many, calls.count);

  for (const [kind, callers] of [
    ['lock', 1],
    ['lock', 16],
    ['election', 1],
  ] as const)
    row('contender', `${kind} and release, by ${callers}`, 0, async () => {
      const contenders = await Promise.all(times(callers, () => calls.contender(kind, `${kind}-${callers}`)));
      let holders = 0;
      const call = async (_: number, caller: number): Promise<void> => {
        const release = await contenders[caller]!();
        must(++holders === 1);
        await nextTurn();
        holders--;
        await release();
      };
      return { callers, call };
    });
  return rows;
}
