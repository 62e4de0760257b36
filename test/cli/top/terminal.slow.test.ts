/**
 * Tests `kvorum top` in a real terminal. It must show cluster changes and restore the terminal however it
 * exits.
 */
// waits: for pictures of a cluster, one after the other
import { execFile, spawn } from 'node:child_process';
import { promisify } from 'node:util';
import * as assert from 'uvu/assert';
import { freePorts } from '../../support/free_ports.ts';
import {
  killAll,
  kvorum,
  type ServedNode,
  serve,
  signal,
  temporaryDirectory,
  UNMEASURED_MAIN,
  whenTestEnds,
} from '../../support/processes.ts';
import { skipUnlessLinux } from '../../support/skip.ts';
import { test } from '../../support/suite.ts';
import { eventually } from '../../support/waiting.ts';

const ENTER_ALT_SCREEN = '\x1b[?1049h';
const LEAVE_ALT_SCREEN = '\x1b[?7h\x1b[?25h\x1b[?1049l';

const directory = temporaryDirectory();
const nodes: ServedNode[] = [];

test.before(async () => {
  const ports = await freePorts(4);
  const places = [0, 1].map((at) => ({ clientPort: ports[2 * at]!, peerPort: ports[2 * at + 1]! }));
  nodes.push(await serve({ data: `${directory}/one`, ...places[0]! }));
  const args = ['--join', nodes[0]!.endpoint, '--standby'];
  nodes.push(await serve({ data: `${directory}/two`, ...places[1]!, args }));
});

/** Runs `kvorum top` in its own terminal and captures the terminal settings before and after. */
class Terminal {
  output = '';
  readonly #child;
  readonly ended: Promise<void>;

  constructor(env: NodeJS.ProcessEnv = {}, endpoints = nodes.map(({ endpoint }) => endpoint).join()) {
    const top = `${process.execPath} ${UNMEASURED_MAIN} top --interval 200ms`;
    const script = `stty cols 100 rows 12; stty -g; tty; (echo "pid $(exec sh -c 'echo $PPID')"; exec ${top}); echo "status $?"; stty -g; stty cols 100`;
    this.#child = spawn('script', ['-qec', script, '/dev/null'], {
      env: {
        ...process.env,
        TERM: 'xterm',
        KVORUM_ENDPOINTS: endpoints,
        NODE_V8_COVERAGE: undefined,
        ...env,
      },
    });
    this.#child.stdout.on('data', (bytes: Buffer) => {
      this.output += bytes.toString();
    });
    this.ended = new Promise((resolve) => this.#child.on('close', () => resolve()));
    whenTestEnds(() => this.#child.kill('SIGKILL'));
  }

  waitForOutput(pattern: RegExp): Promise<void> {
    return eventually(`${pattern} on the screen`, () => {
      if (pattern.test(this.output)) return true;
      throw new Error(JSON.stringify(this.output.slice(-1_500)));
    }).then(() => undefined);
  }

  type(keys: string): void {
    this.#child.stdin.write(keys);
  }

  /** Changes the width of the terminal window. */
  async widen(columns: number): Promise<void> {
    const [device = ''] = /\/dev\/pts\/\d+/.exec(this.output) ?? [];
    await promisify(execFile)('stty', ['-F', device, 'cols', String(columns)]);
  }

  get pid(): number {
    return Number(/pid (\d+)/.exec(this.output)?.[1]);
  }

  /** Asserts that `kvorum top` restored the terminal, and returns its exit status. */
  async status(): Promise<number> {
    await this.ended;
    const settings = this.output.split(/\r?\n/).filter((line) => /^[0-9a-f]+(:[0-9a-f]+){10,}$/.test(line));
    assert.is(settings.length, 2, this.output);
    assert.is(settings[0], settings[1]);
    assert.is(this.output.split(ENTER_ALT_SCREEN).length, this.output.split(LEAVE_ALT_SCREEN).length);
    return Number(/status (\d+)/.exec(this.output)?.[1]);
  }
}

test('kvorum top exits on a quit key or signal, and restores the terminal', async () => {
  const terminals = [new Terminal(), new Terminal(), new Terminal()] as const;
  for (const terminal of terminals)
    await terminal.waitForOutput(/1 {2}leader {3}ok[\s\S]* 2 {2}learner {2}ok/);
  await terminals[0].widen(160);
  await terminals[0].waitForOutput(/version {2}clients/);
  // No shell could resume the process here, so it keeps running after Ctrl-Z.
  const pictures = terminals[1].output.split(ENTER_ALT_SCREEN).length;
  terminals[1].type('\x1a');
  await eventually('the screen to come back', () =>
    terminals[1].output.split(ENTER_ALT_SCREEN).length > pictures ? true : undefined,
  );
  terminals[0].type('q');
  terminals[1].type('\x03');
  process.kill(terminals[2].pid, 'SIGTERM');
  assert.equal(await Promise.all(terminals.map((terminal) => terminal.status())), [0, 0, 143]);
});

test('kvorum top keeps showing a node that goes down, and fails when none is reachable', async () => {
  const terminal = new Terminal({ NO_COLOR: '1' });
  await terminal.waitForOutput(/2 of 2 members answer/);
  signal(nodes[1]!.pid, 'SIGKILL');
  await terminal.waitForOutput(/1 of 2 members answer/);
  await terminal.waitForOutput(/2 {2}learner {2}down/);
  signal(nodes[0]!.pid, 'SIGKILL');
  await terminal.waitForOutput(/0 of 2 members answer/);
  terminal.type('q');
  assert.is(await terminal.status(), 0);
  assert.not.ok(terminal.output.includes('\x1b[31m'));

  const nobody = new Terminal({}, '127.0.0.1:1');
  assert.is(await nobody.status(), 1);
  assert.not.ok(nobody.output.includes(ENTER_ALT_SCREEN));
});

test('kvorum top prints a single table when the output is not an interactive terminal', async () => {
  const [clientPort, peerPort] = await freePorts(2);
  const node = await serve({ data: `${directory}/three`, clientPort: clientPort!, peerPort: peerPort! });
  const table = /^node +role +health.*\r?\n +1 +leader +ok/m;
  const dumb = new Terminal({ TERM: 'dumb' }, node.endpoint);
  assert.is(await dumb.status(), 0);
  assert.match(dumb.output, table);
  const piped = await kvorum(['top', '--endpoints', node.endpoint]);
  assert.match(piped.stdout, table);
  const { nodes: all, leader } = JSON.parse(
    (await kvorum(['top', '--json', '--endpoints', node.endpoint])).stdout,
  );
  assert.is(leader, 1);
  assert.is(all[0].writesPerSecond, 0);
  assert.is((await kvorum(['top', '--interval', '5ms', '--endpoints', node.endpoint])).status, 1);
});

test.after(killAll);

if (!skipUnlessLinux("util-linux's script")) test.run();
