/**
 * The view of the cluster: health, load, members and backup.
 *
 * Invariant: what is shown as current is at most `MAX_GAP_MS` old, even if a request hangs.
 */
import { useRef } from 'preact/hooks';
import { formatBytes, formatCount } from '../format.ts';
import { href } from '../hooks.tsx';
import { rest } from '../rest.tsx';
import { Badge, type Column, Heading, Table } from '../ui/controls.tsx';
import { Chart, MAX_GAP_MS, SPAN_MS } from './chart.tsx';
import {
  backupVerdictOf,
  type Cluster,
  hasLeader,
  type Measure,
  type Member,
  totalOf,
  type Verdict,
  verdictOf,
} from './cluster_state.ts';
import { clockText, Figure, POLL_MS, Section, UNKNOWN, useCurrent, useTicks } from './parts.tsx';

const rateText = (rate: number): string =>
  formatCount(rate < 10 ? Math.round(rate * 10) / 10 : Math.round(rate));
const latencyText = (ms: number): string =>
  `${ms < 10 ? ms.toFixed(ms < 1 ? 2 : 1) : formatCount(Math.round(ms))} ms`;
const orUnknown = (value: number | undefined, format: (value: number) => string, text = UNKNOWN): string =>
  value === undefined ? text : format(value);

/** The client address of a store that runs inside an application, whose calls nothing counts. */
const EMBEDDED = 'embedded:0';

const CHARTS: readonly (readonly [title: string, Measure, note: string, Measure, typeof rateText])[] = [
  ['Writes/s', 'writesPerSecond', 'failed calls/s', 'failuresPerSecond', rateText],
  ['Reads/s', 'readsPerSecond', 'watch events/s', 'watchEventsPerSecond', rateText],
  ['Write latency, p99', 'writeP99Ms', 'median', 'writeP50Ms', latencyText],
  ['Read latency, p99', 'readP99Ms', 'median', 'readP50Ms', latencyText],
];

const numbers = (
  title: string,
  name: Measure | 'lag' | `${'data' | 'memory'}Bytes`,
  format: typeof rateText,
): Column<Member> => ({
  title,
  kind: 'number',
  cell: (member) => orUnknown(member[name], format),
});

const columnsOf = (cluster: Cluster): Column<Member>[] => [
  {
    title: 'Node',
    cell: ({ id }) => (
      <>
        {id} {id === cluster.node && cluster.nodes.length > 1 && <span class="muted">(this)</span>}
      </>
    ),
  },
  {
    title: 'Role',
    cell: ({ role }) => (role !== 'leader' ? role : hasLeader(cluster) ? <strong>leader</strong> : 'voter'),
  },
  {
    title: 'Health',
    cell: ({ isUp, health }) =>
      health === 'ok' && !hasLeader(cluster) ? (
        <Badge tone="warn">no leader</Badge>
      ) : (
        <Badge tone={health === 'ok' ? 'good' : 'bad'}>{isUp ? health : 'unreachable'}</Badge>
      ),
  },
  {
    title: 'Lag (entries)',
    kind: 'number',
    // A new leader does not know how far a silent member has come.
    cell: ({ lag, isUp }) =>
      orUnknown(hasLeader(cluster) ? lag : undefined, (count) => `${isUp ? '' : '≤ '}${formatCount(count)}`),
  },
  numbers('Writes/s', 'writesPerSecond', rateText),
  numbers('Reads/s', 'readsPerSecond', rateText),
  numbers('Data', 'dataBytes', formatBytes),
  numbers('Memory', 'memoryBytes', formatBytes),
  { title: 'Version', kind: 'number', cell: ({ version }) => version ?? UNKNOWN },
  {
    title: 'Address',
    cell: ({ clients }) => <span class="mono">{clients === EMBEDDED ? 'embedded' : clients || UNKNOWN}</span>,
  },
];

const WARNING_POLL_MS = 5_000;

/** For the other views, which report an unreachable node themselves. Shows nothing while all is well. */
export function ClusterWarning() {
  const { data } = useCurrent((signal) => rest<Cluster>('GET', 'cluster', { signal }), [], WARNING_POLL_MS);
  const verdict = data && verdictOf(data);
  if (verdict === undefined || verdict.tone === 'good') return null;
  return (
    <p class={`notice verdict ${verdict.tone}`} role="status">
      <strong>{verdict.title}</strong> {verdict.text} <a href={href('cluster')}>See the cluster</a>
    </p>
  );
}

export function ClusterView() {
  const history = useRef<{ atMs: number; cluster?: Cluster }[]>([]);
  const lastAnswerMs = useRef<number | undefined>(undefined);
  const load = async () => {
    const sample: (typeof history.current)[number] = { atMs: Date.now() };
    try {
      sample.cluster = await rest<Cluster>('GET', 'cluster', { signal: AbortSignal.timeout(MAX_GAP_MS) });
      lastAnswerMs.current = sample.atMs;
      return sample;
    } finally {
      history.current = [...history.current.filter(({ atMs }) => atMs >= sample.atMs - SPAN_MS), sample];
    }
  };
  const { data, error } = useCurrent(load, [], POLL_MS);
  useTicks();
  if (data === undefined && error === undefined) return <Heading title="Cluster" />;
  const cluster = data && Date.now() - data.atMs <= MAX_GAP_MS ? data.cluster : undefined;
  const cause = error instanceof Error ? error.message : 'waiting for the node';
  const { tone, title, text }: Verdict = cluster
    ? verdictOf(cluster)
    : { tone: 'bad', title: 'State unknown', text: `No current data: ${cause}.` };
  const isEmbedded = cluster?.nodes[0]?.clients === EMBEDDED;
  const backup = cluster && backupVerdictOf(cluster);
  return (
    <>
      <Heading title="Cluster">
        {lastAnswerMs.current && <span class="muted">Last answer at {clockText(lastAnswerMs.current)}</span>}
      </Heading>
      <div class={`notice verdict ${tone}`} role="status">
        <p>
          <strong>{title}</strong> {text}
        </p>
        {cluster?.notes.map((note) => (
          <p key={note}>
            {note
              .replace(/^./, (first) => first.toUpperCase())
              .split('`')
              .map((part, at) => (at % 2 === 1 ? <code>{part}</code> : part))}
          </p>
        ))}
      </div>
      {cluster && (
        <dl class="card padded figures">
          <Figure label="Leader">{hasLeader(cluster) ? `Node ${cluster.leader}` : 'None'}</Figure>
          <Figure label="Term">{formatCount(cluster.term)}</Figure>
          <Figure label="Revision">{formatCount(cluster.revision)}</Figure>
          <Figure label="Alarms">{cluster.alarms.join(', ') || 'None'}</Figure>
        </dl>
      )}
      {isEmbedded && <p class="muted">An embedded store does not measure rates and latencies.</p>}
      <div class="charts" hidden={isEmbedded}>
        {CHARTS.map(([title, measure, note, noted, format]) => (
          <Chart
            key={title}
            {...{ title, format }}
            now={totalOf(cluster, measure)}
            note={orUnknown(totalOf(cluster, noted), (value) => `${format(value)} ${note}`, 'not measured')}
            points={history.current.map(({ atMs, cluster }) => ({ atMs, value: totalOf(cluster, measure) }))}
          />
        ))}
      </div>
      {cluster && backup && (
        <>
          <Section title="Members">
            <Table
              label="Members"
              columns={columnsOf(cluster)}
              rows={cluster.nodes}
              id={({ id }) => id}
              empty=""
            />
          </Section>
          <Section title="Continuous backup">
            <p class="card padded">
              <Badge tone={backup.tone}>{backup.title}</Badge> {backup.text}{' '}
              <span class="muted">
                <code>kvorum backup status</code> checks the archive itself.
              </span>
            </p>
          </Section>
        </>
      )}
    </>
  );
}
