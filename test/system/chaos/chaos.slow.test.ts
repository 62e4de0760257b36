/**
 * Runs a CI-sized chaos test with real processes, sockets and disks. KVORUM_CHAOS_ROUNDS,
 * KVORUM_CHAOS_SECONDS and KVORUM_CHAOS_SEED override the defaults. The default seed is fixed, so the fault
 * plans are reproducible.
 */
// needs: nats-server, ip
import { spawn, spawnSync } from 'node:child_process';
import { readdirSync, readFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { fileURLToPath } from 'node:url';
import * as assert from 'uvu/assert';
import { requireBinaries } from '../../support/binaries.ts';
import { killAll, signal, whenTestEnds } from '../../support/processes.ts';
import { skip, skipUnlessLinux } from '../../support/skip.ts';
import { test } from '../../support/suite.ts';
import { eventually } from '../../support/waiting.ts';
import { drawPlan } from './plan.ts';

const MAIN = fileURLToPath(new URL('./main.js', import.meta.url));
const ROUNDS = process.env['KVORUM_CHAOS_ROUNDS'] ?? (process.env['KVORUM_FULL'] === '1' ? '5' : '1');
const SECONDS = process.env['KVORUM_CHAOS_SECONDS'] ?? '14';
const SEED = process.env['KVORUM_CHAOS_SEED'] ?? '100';

interface Chaos {
  readonly pid: number;
  readonly output: () => string;
  readonly ended: Promise<number | null>;
}

function startChaos(args: readonly string[]): Chaos {
  const child = spawn(process.execPath, [MAIN, ...args], { stdio: ['ignore', 'pipe', 'pipe'] });
  whenTestEnds(() => child.kill('SIGTERM'));
  let output = '';
  child.stdout.on('data', (chunk) => {
    output += chunk;
  });
  child.stderr.on('data', (chunk) => {
    output += chunk;
  });
  const ended = new Promise<number | null>((resolve) => child.on('close', resolve));
  return { pid: child.pid!, output: () => output, ended };
}

/** A round names the faults that this machine cannot make. */
function reportSkips(chaos: Chaos): void {
  for (const [, what] of chaos.output().matchAll(/skipped: (.*)/g)) skip(what!);
}

const leftovers = (): string[] => readdirSync(tmpdir()).filter((name) => name.startsWith('kvorum-chaos-'));

/** Command lines of all processes. */
function processes(): string[] {
  return readdirSync('/proc')
    .filter((name) => /^\d+$/.test(name))
    .flatMap((pid) => {
      try {
        return [readFileSync(`/proc/${pid}/cmdline`, 'utf8')];
      } catch {
        // The process has already exited.
        return [];
      }
    });
}

test('chaos rounds violate no guarantee and leave no resources behind', async () => {
  const before = leftovers();
  const chaos = startChaos(['--rounds', ROUNDS, '--seconds', SECONDS, '--seed', SEED, '--jobs', '2']);
  const status = await chaos.ended;
  reportSkips(chaos);
  assert.is(status, 0, chaos.output());
  assert.match(chaos.output(), new RegExp(`^${ROUNDS} rounds, 0 failed, \\d+ operations`, 'm'));
  assert.equal(leftovers(), before);
});

test('keeps histories consistent while a cluster migrates from TCP to NATS and back under load', async () => {
  const faults = 'moveWay,killServer,moveLeader,kill';
  const chaos = startChaos([
    ...['--rounds', ROUNDS, '--seconds', SECONDS, '--seed', SEED, '--jobs', '2'],
    ...['--nodes', '3', '--network', 'nats', '--faults', faults],
  ]);
  const status = await chaos.ended;
  reportSkips(chaos);
  assert.is(status, 0, chaos.output());
  if (/skipped: NATS/.test(chaos.output())) return;
  assert.match(chaos.output(), /moveWay \d/);
  const kilobytes = [...chaos.output().matchAll(/nats \((\d+) kB/g)].map(([, count]) => Number(count));
  assert.ok(Math.min(...kilobytes) > 100, `${kilobytes} kB over NATS`);
});

test('an interrupted chaos run leaves no process, mount, namespace or directory behind', async () => {
  if (skipUnlessLinux('/proc')) return;
  const before = leftovers();
  const args = ['--rounds', '2', '--seconds', '60', '--seed', '100', '--jobs', '2'];
  const chaos = startChaos(args);
  const root = await eventually('servers to run', () => {
    const own = leftovers().find((name) => !before.includes(name));
    const servers = processes().filter(
      (line) => own !== undefined && line.includes(`${own}/`) && line.includes('serve'),
    );
    return servers.length >= 4 ? own : undefined;
  });
  signal(chaos.pid, 'SIGTERM');
  await chaos.ended;
  await eventually('everything to be given back', () => {
    const running = processes().filter((line) => line.includes(root));
    const mounted = readFileSync('/proc/mounts', 'utf8').includes(root);
    return running.length === 0 && !mounted && !leftovers().includes(root) ? true : undefined;
  });
  const programs = requireBinaries(['ip']);
  if (programs === undefined) return;
  const namespaces = spawnSync(programs.ip, ['netns', 'list']);
  assert.not.match(namespaces.stdout.toString(), new RegExp(`kc${chaos.pid}n`));
});

test('generates the same chaos plan for the same seed, and a different one for another', () => {
  const draw = (seed: number) => JSON.stringify(drawPlan({ seed, seconds: 30 }));
  assert.is(draw(7), draw(7));
  assert.is.not(draw(7), draw(8));
  const kinds = new Set<string>();
  for (let seed = 0; seed < 60; seed++)
    for (const step of drawPlan({ seed, seconds: 30 }).steps) kinds.add(step.kind);
  assert.is(kinds.size, 15, [...kinds].join(', '));
});

test.after(killAll);

test.run();
