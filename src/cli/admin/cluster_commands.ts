/** `kvorum status`, `member ...` and `move-leader`: inspect and reconfigure a cluster. */

import { setTimeout as sleep } from 'node:timers/promises';
import type { Command } from 'commander';
import type { AdminClient } from '../../client/cluster/admin.ts';
import { KvError } from '../../foundation/errors.ts';
import { oneLine } from '../../foundation/observability/text_lines.ts';
import { conditionOf, HEALTHY, PARTS } from '../../service/condition.ts';
import { alarmText, conditionTexts } from '../../service/member_conditions.ts';
import { memberHealthOf } from '../../service/member_metrics.ts';
import { snapshotNotes } from '../../service/snapshot_space.ts';
import { importNotes, shownHealthOf } from '../../service/unfinished_import.ts';
import { clockStatusOf, offsetText } from '../../wire/messages/clock_status.ts';
import type { MemberInfo, MembersResponse, NodeStatus } from '../../wire/messages/messages.ts';
import { type GlobalOptions, positiveInteger, withAdmin } from '../endpoints.ts';
import { deleteAliases, EXIT_FAILED, note, print, printJson, table } from '../terminal/output.ts';
import { addDiscardCopy } from './discard_copy_command.ts';

/** How long `--check` waits for the voters to apply what was committed when it began. */
const CATCH_UP_MS = 3_000;
const POLL_MS = 100;

const hasLeader = (nodes: readonly NodeStatus[]): boolean => nodes.some(({ role }) => role === 'leader');

/** Each answer is one node's view, and one behind a slow link may miss the leader that the others have. */
async function statusesOf(admin: Pick<AdminClient, 'clusterStatus'>): Promise<NodeStatus[]> {
  const first = await admin.clusterStatus();
  if (hasLeader(first)) return first;
  const others = await Promise.all([1, 2].map(() => undefinedIfRetryable(() => admin.clusterStatus())));
  return newestOf([first, ...others]);
}

/** Takes each node's status from the last view that has it. */
function newestOf(views: readonly (readonly NodeStatus[] | undefined)[]): NodeStatus[] {
  const byId = new Map(views.flatMap((view = []) => view.map((node) => [node.id, node] as const)));
  return [...byId.values()].sort((a, b) => a.id - b.id);
}

/** Polls until every voter has applied `index`, for at most `CATCH_UP_MS`. */
async function afterCatchUp(
  admin: Pick<AdminClient, 'clusterStatus'>,
  first: NodeStatus[],
  members: readonly MemberInfo[],
  index: number,
): Promise<NodeStatus[]> {
  const endMs = performance.now() + CATCH_UP_MS;
  let nodes = first;
  while (laggingVoters(nodes, members, index).length > 0 && performance.now() < endMs) {
    await sleep(POLL_MS);
    nodes = newestOf([nodes, await undefinedIfRetryable(() => admin.clusterStatus())]);
  }
  return nodes;
}

/** Describes the voters that have not applied `index`. */
function laggingVoters(
  nodes: readonly NodeStatus[],
  members: readonly MemberInfo[],
  index: number,
): string[] {
  return members.flatMap(({ id, role }) => {
    if (role === 'learner') return [];
    const applied = nodes.find((node) => node.id === id)?.appliedIndex;
    if (applied === undefined) return `voter ${id} is missing`;
    return applied < index ? `voter ${id} is behind: it has applied index ${applied} of ${index}` : [];
  });
}

export function addClusterCommands(program: Command): void {
  const globals = (): GlobalOptions => program.opts<GlobalOptions>();

  program
    .command('status')
    .description(
      'show the role and replication progress of each reachable node; exit status 1 without a leader',
    )
    .option(
      '--check',
      'exit with 1 also if a voter is missing or behind, a node has a trouble, or an alarm is active',
    )
    .addHelpText(
      'after',
      '\nExamples:\n  kvorum status\n  kvorum status --check\n  kvorum status --json --endpoints 127.0.0.1:7400',
    )
    .action(({ check }: { check?: boolean }) =>
      withAdmin(globals(), async (admin) => {
        const { json } = globals();
        const first = await statusesOf(admin);
        const isLed = hasLeader(first);
        const index = Math.max(...first.map(({ commitIndex }) => commitIndex));
        // Only a leader has the member list.
        const list =
          isLed && (check || !json) ? await undefinedIfRetryable(() => admin.members()) : undefined;
        const nodes = check && list ? await afterCatchUp(admin, first, list.members, index) : first;
        if (!json) print(statusTable(nodes));
        const problems = !isLed
          ? [noLeaderText(nodes)]
          : check
            ? problemsOf(nodes, list?.members, index)
            : [];
        if (problems.length > 0) process.exitCode = EXIT_FAILED;
        if (json) {
          const described = nodes.map((node) => statusJson(node, nodes));
          return printJson({
            nodes: described,
            notes: notesOf(nodes),
            ...(problems.length > 0 && { problems }),
          });
        }
        for (const line of memberNotes(nodes, list?.members ?? [])) note(line);
        for (const problem of problems) note(isLed ? `check failed: ${problem}` : problem);
      }),
    );

  const member = program.command('member').description('list, add, update, promote and remove members');
  member
    .command('list')
    .description('list the cluster members')
    .action(() =>
      withAdmin(globals(), async (admin) => {
        const members = await admin.members();
        showMembers(members, globals(), await undefinedIfRetryable(() => admin.clusterStatus()));
      }),
    );
  member
    .command('add')
    .description('add a learner by address (kvorum serve --join does this automatically)')
    .argument('<peer-host:port>')
    .argument('<client-host:port>')
    .addHelpText('after', '\nThen start the node with --join and the same addresses.')
    .action((peerAddress: string, clientAddress: string) =>
      withAdmin(globals(), async (admin) => {
        const added = await admin.memberAdd({ peerAddress, clientAddress });
        if (globals().json) printJson({ id: added.id });
        else print(`added as learner ${added.id}`);
      }),
    );
  member
    .command('update')
    .description("update a member's advertised addresses; restart the member on them separately")
    .argument('<id>')
    .option('--peer-advertise <host:port>', 'address advertised to peers')
    .option('--advertise <host:port>', 'address advertised to clients')
    .action((id: string, { peerAdvertise, advertise }: { peerAdvertise?: string; advertise?: string }) => {
      if (peerAdvertise === undefined && advertise === undefined)
        throw new KvError('INVALID_ARGUMENT', 'missing address: use --peer-advertise, --advertise, or both');
      const addresses = { peerAddress: peerAdvertise, clientAddress: advertise };
      return withAdmin(globals(), async (admin) =>
        showMembers(await admin.memberUpdate(positiveInteger('id', id), addresses), globals()),
      );
    });
  member
    .command('promote')
    .description('promote a caught-up learner to voter')
    .argument('<id>')
    .action((id: string) =>
      withAdmin(globals(), async (admin) =>
        showMembers(await admin.memberPromote(positiveInteger('id', id)), globals()),
      ),
    );
  member
    .command('remove')
    .aliases(deleteAliases('remove'))
    .description('remove a member from the cluster')
    .argument('<id>')
    .option('--force', 'remove it even if the remaining voters have no working majority')
    .action((id: string, { force }: { force?: boolean }) =>
      withAdmin(globals(), async (admin) =>
        showMembers(await admin.memberRemove(positiveInteger('id', id), { force }), globals()),
      ),
    );
  addDiscardCopy(member, globals);
  member.addHelpText(
    'after',
    '\nExamples:\n  kvorum member list\n  kvorum member update 3 --peer-advertise 10.0.0.9:7401 --advertise 10.0.0.9:7400\n  kvorum member remove 3',
  );

  program
    .command('move-leader')
    .description('transfer leadership to another voter')
    .argument('[id]', 'id of the new leader (default: chosen by the current leader)')
    .addHelpText('after', '\nExample:\n  kvorum move-leader 2')
    .action((id: string | undefined) =>
      withAdmin(globals(), async (admin) => {
        const leader = await admin.moveLeader(id === undefined ? 0 : positiveInteger('id', id));
        if (globals().json) printJson({ leader });
        else print(`node ${leader} leads`);
      }),
    );
}

/** A node without a trouble of its own still serves no write while the cluster has no leader. */
function healthAmong(node: NodeStatus, nodes: readonly NodeStatus[]): string {
  const health = shownHealthOf(node);
  return health === 'ok' && !hasLeader(nodes) ? 'NO_LEADER' : health;
}

const noLeaderText = (nodes: readonly NodeStatus[]): string =>
  nodes.every(({ term }) => term === 0)
    ? 'no leader yet; a new cluster waits for its initial members, and the log of a node names those that are missing'
    : 'no leader; start the members that are down, or if quorum is permanently lost, see kvorum recover --help';

function memberNotes(nodes: readonly NodeStatus[], members: readonly MemberInfo[]): string[] {
  const texts = conditionTexts(members, nodes, Date.now());
  return members.flatMap(({ id, clientAddress }) => {
    const text = texts.has(id) ? `: ${texts.get(id)}` : '';
    if (!nodes.some((node) => node.id === id))
      return `node ${id} at ${oneLine(clientAddress)} does not answer${text}`;
    return text === '' ? [] : `node ${id}${text}`;
  });
}

/** Returns what fails `--check` in a cluster that has a leader. */
function problemsOf(
  nodes: readonly NodeStatus[],
  members: readonly MemberInfo[] | undefined,
  index: number,
): string[] {
  const lagging = members ? laggingVoters(nodes, members, index) : ['the leader does not list the members'];
  const troubles = nodes.flatMap((node) => {
    const condition = conditionOf(node);
    const parts = PARTS.filter((part) => condition[part] !== HEALTHY[part]).map(
      (part) => `${part} is ${condition[part]}`,
    );
    if (node.leader === 0) parts.push('it follows no leader');
    return parts.length === 0 ? [] : `node ${node.id} has a trouble: ${parts.join(', ')}`;
  });
  return [...lagging, ...troubles, ...notesOf(nodes)];
}

function statusJson(node: NodeStatus, nodes: readonly NodeStatus[]): Record<string, unknown> {
  // Report candidates as followers. To a client, a candidate is just a follower without a leader.
  const role = node.role === 'candidate' || node.role === 'preCandidate' ? 'follower' : node.role;
  return { ...node, role, health: healthAmong(node, nodes) };
}

/** A terminal gets a role as the console names it. A pipe gets `role` itself, which scripts look for. */
export function shownRole(role: string, id: number, nodes: readonly NodeStatus[]): string {
  if (!process.stdout.isTTY || role === 'leader') return role;
  if (role !== 'learner') return 'voter';
  return memberHealthOf(nodes, id).isSpare ? 'spare' : role;
}

function statusTable(nodes: readonly NodeStatus[]): string {
  const rows = [
    ['node', 'role', 'term', 'commit', 'applied', 'revision', 'pid', 'memory', 'health', 'clients'],
  ];
  for (const node of nodes) {
    const { id, role, term, commitIndex, appliedIndex, revision, pid, rssBytes, endpoints } = node;
    const numbers = [term, commitIndex, appliedIndex, revision, pid].map(String);
    rows.push([
      String(id),
      shownRole(role, id, nodes),
      ...numbers,
      `${Math.round(rssBytes / 1048576)} MiB`,
      healthAmong(node, nodes),
      endpoints.join(','),
    ]);
  }
  return [table(rows), ...notesOf(nodes)].join('\n');
}

/** Describes what makes the nodes reject requests. */
function notesOf(nodes: readonly NodeStatus[]): string[] {
  const alarms = new Set(nodes.flatMap((node) => node.alarms.map(alarmText)));
  const clocks = nodes.flatMap((node) => {
    const clock = clockStatusOf(node);
    if (clock?.isOff !== true) return [];
    return `${offsetText(clock.offsetMs, `the wall clock of node ${node.id}`)}: the node rejects point-in-time reads`;
  });
  return [...alarms, ...importNotes(nodes), ...snapshotNotes(nodes), ...clocks];
}

/** @param nodes The node statuses, if available. They include each node's view of its peers. */
function showMembers(
  { clusterId, members }: MembersResponse,
  globals: GlobalOptions,
  nodes: readonly NodeStatus[] = [],
): void {
  if (globals.json) {
    const described = members.map((member) => ({ ...member, ...memberHealthOf(nodes, member.id) }));
    return printJson({ clusterId, members: described });
  }
  const texts = conditionTexts(members, nodes, Date.now());
  const rows = [['id', 'role', 'peers', 'clients', 'log', '']];
  for (const { id, role, leader, peerAddress, clientAddress, matchIndex } of members) {
    const shown = shownRole(leader ? 'leader' : role, id, nodes);
    const log = String(matchIndex ?? '-');
    rows.push([String(id), shown, peerAddress, clientAddress, log, texts.get(id) ?? '']);
  }
  print(table(rows));
}

/** Returns undefined if the request fails with a retryable error. */
async function undefinedIfRetryable<T>(request: () => Promise<T>): Promise<T | undefined> {
  try {
    return await request();
  } catch (error) {
    if (error instanceof KvError && error.retryable) return undefined;
    throw error;
  }
}
