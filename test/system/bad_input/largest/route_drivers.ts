/**
 * Makes a request for each REST route that knows queues or collections.
 *
 * Invariant: the routes come from the product's table, so a new one fails the test until it has a driver.
 */
import { ROUTES } from '../../../../src/api/rest/routes.ts';
import type { Route } from '../../../../src/api/rest/routing/route.ts';
import { encodeTuple, type Tuple } from '../../../../src/client/requests/tuples.ts';
import type { Input } from '../requests/rest.ts';
import type { Structures } from './structures.ts';

export interface Claim {
  readonly id: string;
  readonly fence: number;
}

/** The queue or collection under test. */
export interface Scene {
  readonly random: Structures;
  readonly kind: 'queue' | 'collection';
  readonly name: string;
  readonly ids: readonly string[];
  /** The claims that the user holds. */
  readonly claims: Claim[];
}

type Driver = (scene: Scene) => Input;

const base64 = (key: Tuple): string => Buffer.from(encodeTuple(key)).toString('base64url');
const plain: Driver = () => ({});
const page = ({ random }: Scene, most = 100): Input => ({ query: { limit: random.pick([1, most, most]) } });
const onJob: Driver = ({ random, ids }) => ({ path: { job: random.pick([...ids, 'absent']) } });
const rules = ({ random }: Scene) => ({
  visibility: random.pick([undefined, '1ms', '1h']),
  maxAttempts: random.pick([undefined, 1, Number.MAX_SAFE_INTEGER]),
  backoff: random.pick([undefined, '0ms', '1h']),
  concurrency: random.pick([undefined, 1_000]),
});

const onClaim: Driver = (scene) => {
  const { id, fence } = scene.claims.pop() ?? { id: 'absent', fence: 1 };
  return { path: { job: id }, query: { ...rules(scene), fence } };
};

function onKey({ random, name, ids }: Scene, isInPath: boolean): Input {
  const other = random.pick([['indexes'], ['index', 'i0', '0'], ['pending', 'i0', 'r0'], ['backfill', 'i0']]);
  const key = [
    'collection',
    name,
    ...(random.chance(0.9) ? ['record', random.pick([...ids, 'new'])] : other),
  ];
  return isInPath
    ? { path: { key: Buffer.from(encodeTuple(key)).toString() }, query: { keepIndexes: true } }
    : { query: { keyBase64: base64(key), keepIndexes: true } };
}

function saving(scene: Scene, isInPath: boolean): Input {
  const [{ random }, { path = {}, query }] = [scene, onKey(scene, isInPath)];
  const options = { keepTypes: random.chance(0.2), ttl: random.pick([undefined, '1h']) };
  return { path, query: { ...query, ...options }, body: random.record() };
}

/** In the order of their use, in which reads see the whole content and claims precede their results. */
export const DRIVERS: Readonly<Record<Scene['kind'], Readonly<Record<string, Driver>>>> = {
  queue: {
    listQueues: page,
    getQueue: page,
    listJobs: (scene) => ({
      query: { ...page(scene).query, state: scene.random.pick(['ready', 'delayed', 'active', 'dead']) },
    }),
    listSchedules: (scene) => (scene.random.chance(0.5) ? {} : page(scene, 1_000)),
    listGroups: page,
    listLargestGroups: page,
    listJobsOfGroup: (scene) => ({
      ...page(scene),
      path: { group: scene.random.pick([...scene.ids, 'absent']) },
    }),
    getJob: onJob,
    getDoneJob: onJob,
    getQueueRules: plain,
    runJobNow: onJob,
    cancelJob: onJob,
    retryDeadJob: onJob,
    deleteDeadJob: onJob,
    enqueueJob({ random, ids }) {
      const id = random.pick([undefined, 'n'.repeat(256), random.pick(ids)]);
      const conflict = id && random.pick([{}, { replace: true }, { runAgain: true }, { remember: '1h' }]);
      const query = { id, ...conflict, priority: random.pick([0, -1_000, 1_000]) };
      return { query: { ...query, delay: random.pick([undefined, undefined, '1h']) }, body: random.body() };
    },
    claimJobs: (scene) => ({
      query: { ...rules(scene), limit: scene.random.pick([8, 256]), plain: scene.random.chance(0.5) },
    }),
    extendJob: onClaim,
    ackJob: (scene) => ({
      ...onClaim(scene),
      ...(scene.random.chance(0.5) && { body: scene.random.body() }),
    }),
    failJob: (scene) => ({ ...onClaim(scene), body: scene.random.body() }),
    postponeJob: onClaim,
    retryAllDeadJobs: plain,
    pauseQueue: plain,
    resumeQueue: plain,
    setQueueRules: (scene) => ({ query: { ...rules(scene), concurrency: 1_000 } }),
    removeQueueRules: plain,
  },
  collection: {
    putKey: (scene) => saving(scene, true),
    putKeyByQuery: (scene) => saving(scene, false),
    deleteKey: (scene) => onKey(scene, true),
    deleteKeyByQuery: (scene) => onKey(scene, false),
    deleteTree: ({ random, name }) => ({
      query: { prefixBase64: base64(['collection', name, random.pick(['record', 'record', 'index'])]) },
    }),
  },
};

export const DRIVEN_ROUTES: readonly Route[] = ROUTES.filter(
  ({ path, summary, parameters }) =>
    /queues|collection/.test(`${path} ${summary}`) || 'keepIndexes' in parameters.query,
);
