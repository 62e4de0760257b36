/**
 * Sends signals to `kvorum lock` and to the real `flock`, and compares what the command and the caller see.
 *
 * `flock --no-fork` is the model for a signal to the wrapper alone: plain `flock` dies of it, and leaves the
 * lock with a command that has noticed nothing.
 */
// needs: flock, ps
// waits: for processes to start and to end
import { type ChildProcess, spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { constants } from 'node:os';
import * as assert from 'uvu/assert';
import type { Store } from '../../src/client/types/store_types.ts';
import { open } from '../../src/index.ts';
import { requireBinaries } from '../support/binaries.ts';
import {
  killAll,
  killOnExit,
  MEASURABLE_MAIN,
  signal,
  temporaryDirectory,
  UNMEASURED_MAIN,
} from '../support/processes.ts';
import { skipUnlessLinux } from '../support/skip.ts';
import { test } from '../support/suite.ts';
import { until } from '../support/waiting.ts';

type Signal = NodeJS.Signals;
type Tool = 'kvorum' | 'flock' | 'flock --no-fork';
type Target = 'wrapper' | 'group';

const WAIT_MS = 30_000;
const TARGETS: readonly Target[] = ['wrapper', 'group'];
const COMMON: readonly Signal[] = ['SIGHUP', 'SIGINT', 'SIGQUIT', 'SIGTERM', 'SIGUSR1'];
const RARE: readonly Signal[] = [
  'SIGUSR2',
  'SIGALRM',
  'SIGABRT',
  'SIGXCPU',
  'SIGVTALRM',
  'SIGPROF',
  'SIGIO',
  'SIGPWR',
  'SIGSTKFLT',
];
/** `kvorum lock` exits with 128 + N instead of dumping its own core. */
const DUMPING: readonly Signal[] = ['SIGQUIT', 'SIGABRT', 'SIGXCPU'];
const SLEEP = 'echo "runs $$."; exec sleep 100';
/** Runs until it reads a line. A trap that interrupts the read sets `t`. */
const READ = 'echo "runs $$."; while t=; ! read line && [ "$t" ]; do :; done';

const directory = temporaryDirectory();
const runs: Run[] = [];
let store: Store;
let runCount = 0;

const stateOf = (pid: number): string =>
  spawnSync('ps', ['-o', 'state=', '-p', String(pid)], { encoding: 'utf8' }).stdout.trim();
const isRunning = (pid: number): boolean => /^[^Z]/.test(stateOf(pid));

interface RunOptions {
  /** Starts the wrapper, which it gets as its last arguments. */
  readonly launcher?: readonly string[];
  readonly name?: string;
  readonly flags?: readonly string[];
  readonly main?: string;
}
const bash = (script: string): RunOptions => ({ launcher: ['bash', '-c', script, 'script'] });

/** A script under a lock, in a new process group. */
class Run {
  readonly name: string;
  readonly child: ChildProcess;
  /** The exit status, or the signal of which the process has died. */
  readonly ended: Promise<number | Signal>;
  output = '';

  constructor(tool: Tool, script: string | readonly string[], options: RunOptions = {}) {
    const { launcher = [], name = `lock${runCount++}`, flags = [], main = UNMEASURED_MAIN } = options;
    const wrapper =
      tool === 'kvorum'
        ? [process.execPath, main, '--data', 'data', 'lock', name, ...flags, '--']
        : [...tool.split(' '), name];
    const command = typeof script === 'string' ? ['sh', '-c', script] : script;
    const words = ['-c', 'ulimit -c 0; exec "$@"', 'sh', ...launcher, ...wrapper, ...command];
    const env = {
      ...process.env,
      SHELL: '/bin/sh',
      ...(main === UNMEASURED_MAIN && { NODE_V8_COVERAGE: '' }),
    };
    this.name = name;
    this.child = spawn('sh', words, { cwd: directory, detached: true, env });
    this.ended = once(this.child, 'exit').then(([code, died]) => code ?? died);
    for (const stream of [this.child.stdout!, this.child.stderr!])
      stream.on('data', (bytes) => {
        this.output += bytes;
      });
    runs.push(this);
  }

  shows(text: string): Promise<void> {
    return until(() => this.output.includes(text), `${text} from ${this.child.spawnargs.join(' ')}`, WAIT_MS);
  }

  /** Waits for the line `LABEL PID.` */
  async pidOf(label = 'runs'): Promise<number> {
    const find = (): string | undefined => new RegExp(`${label} (\\d+)\\.`).exec(this.output)?.[1];
    await until(() => find() !== undefined, `${label} from ${this.child.spawnargs.join(' ')}`, WAIT_MS);
    killOnExit(Number(find()));
    return Number(find());
  }

  send(name: Signal, target: Target): void {
    signal(target === 'group' ? -this.child.pid! : this.child.pid!, name);
  }

  type(keys: string): void {
    this.child.stdin!.write(keys);
  }

  async isHeld(): Promise<boolean> {
    return (await store.count(`${this.name}/`)) > 0;
  }

  async end(): Promise<number | Signal> {
    await until(
      () => (this.child.exitCode ?? this.child.signalCode) !== null,
      `the end of ${this.name}`,
      WAIT_MS,
    );
    return this.ended;
  }
}

/** Runs a case with both tools, and requires the same result. */
async function beside<T>(model: Tool, what: string, play: (tool: Tool) => Promise<T>): Promise<T> {
  const [ours, theirs] = await Promise.all([play('kvorum'), play(model)]);
  assert.equal(ours, theirs, what);
  return ours;
}

const statusOf = (end: number | Signal): number | Signal =>
  typeof end === 'string' && DUMPING.includes(end) ? 128 + constants.signals[end] : end;
const trapsOf = (names: readonly Signal[]): string =>
  names.map((name) => `trap 'echo ${name}; t=1' ${constants.signals[name]};`).join('');

function defineTests(): void {
  test.before(async () => {
    store = await open({ path: `${directory}/data`, shared: true });
  });
  test.after.each(() => {
    for (const run of runs.splice(0)) {
      run.send('SIGKILL', 'group');
      for (const stream of run.child.stdio) stream?.destroy();
    }
  });
  test.after(() => store.close());
  test.after(killAll);

  test('dies of the signal that has ended its command, after the release', async () => {
    const cases = [
      ...COMMON.flatMap((name) => TARGETS.map((target) => [name, target] as const)),
      ...(['SIGUSR2', 'SIGALRM', 'SIGABRT'] as const).map((name) => [name, 'wrapper'] as const),
    ];
    for (const [name, target] of cases)
      await beside(
        target === 'group' ? 'flock' : 'flock --no-fork',
        `${name} to the ${target}`,
        async (tool) => {
          const run = new Run(tool, SLEEP);
          const pid = await run.pidOf();
          run.send(name, target);
          const end = await run.end();
          if (tool === 'kvorum') assert.equal([isRunning(pid), await run.isHeld()], [false, false], name);
          return statusOf(end);
        },
      );
  });

  test('delivers each signal once to a command that handles it, and keeps the lock and the status', async () => {
    const names = [...COMMON, ...RARE];
    await beside('flock --no-fork', 'handled', async (tool) => {
      const run = new Run(tool, `${trapsOf([...names, 'SIGPIPE', 'SIGXFSZ'])} ${READ}; exit 7`, {
        main: MEASURABLE_MAIN,
      });
      await run.pidOf();
      run.output = '';
      let expected = '';
      const deliver = async (name: Signal, target: Target): Promise<void> => {
        run.send(name, target);
        expected += `${name}\n`;
        await until(() => run.output.length >= expected.length, `${name} to the ${target}`, WAIT_MS);
      };
      for (const name of names) await deliver(name, 'wrapper');
      for (const name of [...names, 'SIGPIPE', 'SIGXFSZ'] as const) {
        await deliver(name, 'group');
        // A second delivery would arrive before this signal.
        await deliver(name === 'SIGIO' ? 'SIGPWR' : 'SIGIO', 'wrapper');
      }
      if (tool === 'kvorum') assert.ok(await run.isHeld());
      run.type('\n');
      assert.equal([await run.end(), run.output], [7, expected]);
    });
  });

  test('keeps the lock for a command that ignores the signals', async () => {
    const names = [...COMMON, ...RARE, 'SIGPIPE', 'SIGXFSZ', 'SIGTSTP', 'SIGTTIN', 'SIGTTOU'] as const;
    await beside('flock --no-fork', 'ignored', async (tool) => {
      const numbers = names.map((name) => constants.signals[name]).join(' ');
      const run = new Run(tool, `trap '' ${numbers}; ${READ}; exit 7`);
      await run.pidOf();
      for (const name of names) for (const target of TARGETS) run.send(name, target);
      if (tool === 'kvorum') assert.ok(await run.isHeld());
      run.type('\n');
      assert.is(await run.end(), 7);
    });
  });

  test('reaches a command that has left the process group', async () => {
    const run = new Run('kvorum', ['setsid', 'sh', '-c', SLEEP]);
    await run.pidOf();
    run.send('SIGUSR2', 'group');
    assert.is(await run.end(), 'SIGUSR2');
  });

  test('leaves the queue and dies of a signal while it waits', async () => {
    await using _ = await store.lock('busy');
    await new Run('flock', SLEEP, { name: 'busy' }).pidOf();
    for (const name of ['SIGINT', 'SIGQUIT', 'SIGUSR1'] as const)
      await beside('flock', name, async (tool) => {
        const run = new Run(tool, 'echo ran', { name: 'busy' });
        const comm = (): string =>
          spawnSync('ps', ['-o', 'comm=', '-p', `${run.child.pid}`]).stdout.toString();
        const waits = async () =>
          tool === 'flock' ? /flock/.test(comm()) : (await store.count('busy/')) === 2;
        await until(waits, `${tool} waits`, WAIT_MS);
        run.send(name, 'wrapper');
        const end = await run.end();
        if (tool === 'kvorum') assert.is(await store.count('busy/'), 1, name);
        return [statusOf(end), run.output];
      });
  });

  test('stops the script around it on Ctrl-C, but not when only the command dies of SIGINT', async () => {
    const around = bash('"$@"; echo "next $?"');
    for (const script of [SLEEP, `trap 'exit 130' INT; ${READ}`]) {
      const end = await beside('flock', script, async (tool) => {
        const run = new Run(tool, script, around);
        await run.pidOf();
        run.send('SIGINT', 'group');
        return run.end();
      });
      assert.is(end, 'SIGINT');
    }
    assert.is(await beside('flock', 'alone', (tool) => new Run(tool, 'kill -INT $$').end()), 130);
  });

  test('ends the command when the wrapper dies of a signal that Node.js cannot handle', async () => {
    for (const name of ['KILL', 'SEGV', 'RTMIN+3']) {
      const run = new Run('kvorum', `sleep 100 & echo "step $!."; ${trapsOf(['SIGIO'])} ${READ}; wait`);
      const pids = [await run.pidOf('step'), await run.pidOf()];
      run.send('SIGIO', 'wrapper');
      await run.shows('SIGIO');
      spawnSync('bash', ['-c', `kill -s ${name} ${run.child.pid}`]);
      await until(() => !pids.some(isRunning), `the end of the work after ${name}`, WAIT_MS);
      assert.ok(await run.isHeld(), 'the lease has not expired yet');
    }
  });

  test('leaves a daemon running after any signal, and a background job after a reload', async () => {
    const daemons = `setsid sh -c 'echo "daemon $$."; exec sleep 100' & sleep 100 & echo "job $!.";`;
    for (const [name, trap, keepsJob] of [
      ['SIGHUP', `trap 'exit 0' HUP;`, true],
      ['SIGUSR1', `trap 'exit 3' USR1;`, true],
      ['SIGHUP', '', false],
      ['SIGTERM', '', false],
      ['SIGQUIT', `trap 'exit 0' QUIT;`, false],
    ] as const) {
      const run = new Run('kvorum', `${daemons} ${trap} ${READ}`);
      const [daemon, job] = [await run.pidOf('daemon'), await run.pidOf('job'), await run.pidOf()];
      run.send(name, 'wrapper');
      await run.end();
      assert.equal([isRunning(daemon), isRunning(job)], [true, keepsJob], `${name} ${trap}`);
      signal(daemon, 'SIGKILL');
    }
  });

  test('passes on what nohup and the calling shell ignore', async () => {
    const report = `grep SigIgn /proc/self/status; tr '\\0' '\\n' < /proc/$$/environ | grep '^a[.]b'; ${READ}; exit 7`;
    for (const [options, ...names] of [
      [{ launcher: ['env', 'a.b=c', 'bash', '-c', 'nohup "$@"', 'script'] }, 'SIGHUP'],
      [{ launcher: ['nohup', 'sh', '-c', '"$@"; exit', 'script'] }, 'SIGHUP'],
      [bash(`trap '' INT QUIT; "$@"; exit`), 'SIGINT', 'SIGQUIT'],
      [bash(`sh -c '"$@"; exit' script "$@" <&0 & trap '' INT QUIT; wait $!`), 'SIGINT', 'SIGQUIT'],
      [bash('"$@"; exit')],
    ] as const)
      await beside('flock', options.launcher!.join(' '), async (tool) => {
        const run = new Run(tool, report, options);
        await run.pidOf();
        for (const name of names) run.send(name, 'group');
        run.type('\n');
        assert.is(await run.end(), 7);
        return run.output.replace(/runs \d+/, '');
      });
  });

  test('goes on waiting under nohup, and forwards SIGHUP only to a command that handles it', async () => {
    const nohup = bash('nohup "$@"');
    const holder = await store.lock('nohup');
    const program = `process.on('SIGUSR2', () => {
      process.on('SIGHUP', () => process.exit(5));
      console.log('listens');
    }); console.log('runs', process.pid + '.'); process.stdin.resume()`;
    const run = new Run('kvorum', [process.execPath, '-e', program], { ...nohup, name: 'nohup' });
    await until(async () => (await store.count('nohup/')) === 2, 'it waits', WAIT_MS);
    run.send('SIGHUP', 'group');
    await holder.release();
    await run.pidOf();
    run.send('SIGHUP', 'wrapper');
    run.send('SIGUSR2', 'wrapper');
    await run.shows('listens');
    run.send('SIGHUP', 'wrapper');
    assert.is(await run.end(), 5);
    const missing = new Run('kvorum', ['no-such-program'], nohup);
    assert.is(await missing.end(), 1);
    await missing.shows('cannot run');
  });

  /** Types the wrapper's command line into an interactive bash on a pty. */
  const AT_TERMINAL = bash(
    `printf '%q ' "$@" > line$$; export LINE=line$$; exec script -qec 'bash --norc -i +o history' /dev/null`,
  );
  const typeLine = (run: Run, before = ''): void => run.type(`eval "${before} $(cat $LINE)"\n`);

  test('stops all work on Ctrl-Z, and continues it with fg', async () => {
    for (const tool of ['kvorum', 'flock'] as const) {
      const script = `(trap '' TSTP; exec sh -c 'echo "step $$."; exec sleep 100') & ${SLEEP}`;
      const run = new Run(tool, script, AT_TERMINAL);
      typeLine(run);
      const [step, pid] = [await run.pidOf('step'), await run.pidOf()];
      run.type('\x1a');
      await run.shows('Stopped');
      // A stopped flock keeps its lock, so its work may go on.
      const work = tool === 'kvorum' ? [pid, step] : [pid];
      await until(() => work.every((one) => stateOf(one) === 'T'), 'the work stops', WAIT_MS);
      run.type('fg\n');
      await until(() => work.every((one) => stateOf(one) === 'S'), 'the work continues', WAIT_MS);
      run.type('\x03');
      await until(() => !isRunning(pid), 'the command ends', WAIT_MS);
      run.type('echo "status $?."\n');
      await run.shows('status 130.');
    }
  });

  test('stops the command with the wrapper, and ends it if the lock has expired meanwhile', async () => {
    const run = new Run('kvorum', `echo "wrapper $PPID."; ${SLEEP}`, {
      ...AT_TERMINAL,
      flags: ['--ttl', '2s'],
    });
    typeLine(run);
    const [wrapper, pid] = [await run.pidOf('wrapper'), await run.pidOf()];
    signal(wrapper, 'SIGTSTP');
    await using _ = await store.lock(run.name, { timeoutMs: WAIT_MS });
    assert.is(stateOf(pid), 'T');
    signal(wrapper, 'SIGCONT');
    await until(() => !isRunning(pid) && !isRunning(wrapper), 'both end', WAIT_MS);
    assert.not.match(run.output, 'SIGKILL');
  });

  test('ignores SIGHUP when another program starts nohup at a terminal', async () => {
    await beside('flock', 'env nohup', async (tool) => {
      const script = `grep SigIgn /proc/self/status > /dev/tty; echo done > /dev/tty`;
      const run = new Run(tool, script, AT_TERMINAL);
      typeLine(run, 'env nohup');
      await run.shows('done\r');
      assert.match(run.output, /SigIgn:\s0+1\r/);
    });
  });
}

if (!skipUnlessLinux('/proc') && requireBinaries(['flock', 'ps']) !== undefined) defineTests();

test.run();
