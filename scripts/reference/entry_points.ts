/** The package's entry points, and the pages of the API reference that show them. */

/** The source of each entry point below `src/`. `kvorum` comes first, because the others share its types. */
export const ENTRY_POINTS: Readonly<Record<string, string>> = {
  kvorum: 'index',
  'kvorum/client': 'client',
  'kvorum/readers': 'readers',
  'kvorum/collections': 'layers/collections',
  'kvorum/queue': 'layers/queue',
  'kvorum/cache': 'layers/cache',
  'kvorum/limiter': 'layers/limiter',
  'kvorum/log': 'layers/log',
  'kvorum/mirror': 'layers/mirror',
  'kvorum/level': 'layers/adapters/level',
  'kvorum/keyv': 'layers/adapters/keyv',
  'kvorum/unstorage': 'layers/adapters/unstorage',
  'kvorum/session': 'layers/adapters/session',
  'kvorum/express-rate-limit': 'layers/adapters/express_rate_limit',
  'kvorum/transports': 'transports',
  'kvorum/otel': 'otel',
  'kvorum/sim': 'sim',
};

export interface ApiPage {
  readonly path: string;
  readonly title: string;
  readonly introduction: string;
  readonly entries: readonly string[];
  /** The files whose types it takes from `kvorum`. An entry point's last page takes all the rest. */
  readonly files?: RegExp;
  /** Further types that it takes, from files that serve several pages. */
  readonly names?: readonly string[];
  /** It also takes the functions of those files, which otherwise stand on the main page. */
  readonly holdsFunctions?: boolean;
}

export const MAIN_PAGE: ApiPage = {
  path: 'docs/reference/api.md',
  title: 'API reference',
  entries: ['kvorum'],
  introduction: `This page has the functions of \`kvorum\` and the methods of its [\`Store\`](#store).
The examples use a \`store\` from [\`open\`](#open) or [\`connect\`](#connect).
Errors are [\`KvError\`s](errors.md).
A type that has no entry here only helps the compiler.
The types of \`kvorum\`, and the other entry points, have pages of their own:`,
};

const pathOf = (name: string): string => `docs/reference/api/${name}.md`;

const typesPage = (name: string, title: string, introduction: string, files?: RegExp): ApiPage => ({
  path: pathOf(name),
  title,
  introduction: `${introduction}\nThey belong to [\`kvorum\`](../api.md).`,
  entries: ['kvorum'],
  ...(files && { files }),
});

const entryPage = (name: string, introduction: string): ApiPage => ({
  path: pathOf(name),
  title: `\`kvorum/${name}\``,
  introduction,
  entries: [`kvorum/${name}`],
});

const guide = (subject: string, page: string): string =>
  `For examples and rules, see [${subject}](../../${page}.md).`;

export const API_PAGES: readonly ApiPage[] = [
  MAIN_PAGE,
  {
    ...typesPage(
      'data',
      'Types of reads, writes and watches',
      'These are the keys, options and results of the calls of a store.',
      /\/client\/types\/(store|call)_types|\/foundation\/encoding\/key_types/,
    ),
    names: ['ReadLevel'],
  },
  typesPage(
    'leases',
    'Types of leases, locks and elections',
    'These are the types of `store.leases`, `store.lock` and `store.election`.',
    /\/client\/types\/lease_types/,
  ),
  {
    ...typesPage(
      'administration',
      'Types of users and maintenance',
      'These are the types of `store.auth` and `store.maintenance`.',
      /\/client\/types\/(auth|maintenance)_types|\/wire\/commands\/actions/,
    ),
    names: ['AlarmType', 'AuthStatus', 'PermissionKind', 'UserInfo'],
  },
  {
    ...entryPage(
      'readers',
      `\`kvorum\` exports \`attachReader\` too, and the types.\n${guide('reader threads', 'guide/processes')}`,
    ),
    entries: ['kvorum', 'kvorum/readers'],
    files: /\/embedded\/threads\/|\/src\/readers\.d/,
    holdsFunctions: true,
  },
  {
    ...entryPage(
      'transports',
      `\`kvorum\` exports the two interfaces too.\n${guide('transports', 'guide/transports')}`,
    ),
    entries: ['kvorum', 'kvorum/transports'],
    files: /\/transports\/peer_transport/,
  },
  {
    ...entryPage(
      'otel',
      `\`kvorum\` exports \`Tracer\` and its types too.\n${guide('tracing', 'operations/monitoring')}`,
    ),
    entries: ['kvorum', 'kvorum/otel'],
    files: /\/observability\/tracing\//,
  },
  typesPage(
    'test_cluster',
    'Types of `startTestCluster`',
    'These are the options and methods of [a cluster for tests](../../guide/testing_your_app.md).',
    /\/server\/testing\//,
  ),
  typesPage(
    'setup',
    'Types of `open`, `connect` and `startServer`',
    'These are the options and results of the three functions, with `KvError` and the loggers.',
  ),
  entryPage('client', 'This entry point has the cluster client without the storage engine.'),
  entryPage('collections', guide('collections', 'guide/collections')),
  entryPage('queue', guide('queues', 'guide/queues')),
  entryPage('cache', guide('the cache', 'guide/cache')),
  entryPage('limiter', guide('rate limits', 'guide/queues')),
  entryPage('log', guide('the log', 'guide/log')),
  entryPage('mirror', guide('mirrors', 'guide/watches')),
  {
    path: pathOf('adapters'),
    title: '`kvorum/level`, `/keyv`, `/unstorage`, `/session` and `/express-rate-limit`',
    introduction: `Each entry point exports one adapter, which takes a store or the promise of one.\n${guide('adapters', 'guide/adapters')}`,
    entries: ['level', 'keyv', 'unstorage', 'session', 'express-rate-limit'].map((name) => `kvorum/${name}`),
  },
  entryPage(
    'sim',
    `Begin with [\`World\`](#world).\n${guide('testing your application', 'guide/testing_your_app')}`,
  ),
];
