/** Prepares test processes for observer.ts, and reads what it has written about them. */
import { spawnSync } from 'node:child_process';
import {
  chmodSync,
  existsSync,
  mkdtempSync,
  readFileSync,
  realpathSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import type { Observation, TraceLine } from './observer.ts';

const OBSERVER = fileURLToPath(new URL('./observer.js', import.meta.url));
/** Loads a module in each way that Node has. */
const PROBE = {
  'main.mjs': `import './a.mjs'; import './b.cjs'; import { Worker } from 'node:worker_threads';
    new Worker(new URL('./f.mjs', import.meta.url), { execArgv: [] });
    new Worker(new URL('./g.mjs', import.meta.url));`,
  'b.cjs': "require('./c.json'); require('./d.mjs');",
  'c.json': '1',
  'd.mjs': "import './e.mjs';",
  ...{ 'a.mjs': '', 'e.mjs': '', 'f.mjs': '', 'g.mjs': '' },
};

export interface ObservedProcess {
  readonly env: NodeJS.ProcessEnv;
  /** Returns what the process and its descendants have done so far. */
  lines(): TraceLine[];
}

function linesOf(trace: string): TraceLine[] {
  const lost: TraceLine[] = [['unknown', 'lost its trace']];
  if (!existsSync(trace)) return lost;
  // The rest after the last newline is a line that the next file is writing.
  const lines = readFileSync(trace, 'utf8').split('\n').slice(0, -1);
  try {
    return lines.map((line) => JSON.parse(line));
  } catch (error) {
    if (error instanceof SyntaxError) return lost;
    throw error;
  }
}

export class Traces {
  readonly #directory = realpathSync(mkdtempSync(join(tmpdir(), 'kvorum-traces-')));
  readonly #roots: readonly string[];
  #count = 0;

  constructor(roots: readonly string[]) {
    this.#roots = roots;
    // A test may change its user, and must still be able to write or delete its trace.
    chmodSync(this.#directory, 0o733);
  }

  observed(env: NodeJS.ProcessEnv, roots = this.#roots): ObservedProcess {
    const trace = join(this.#directory, `${this.#count++}.trace`);
    const preload = `${trace}.cjs`;
    const flag = `--require=${JSON.stringify(preload)}`;
    const scratch = [...new Set([tmpdir(), realpathSync(tmpdir()), '/tmp', '/proc', '/dev'])];
    const observation: Observation = { trace, preload, flag, roots, scratch };
    writeFileSync(trace, '');
    chmodSync(trace, 0o622);
    writeFileSync(preload, `require(${JSON.stringify(OBSERVER)}).observe(${JSON.stringify(observation)});`);
    const options = env['NODE_OPTIONS'] === undefined ? flag : `${flag} ${env['NODE_OPTIONS']}`;
    return { env: { ...env, NODE_OPTIONS: options }, lines: () => linesOf(trace) };
  }

  /** Node does not promise to load modules through `node:fs`, where the observer sees them. */
  seesModules(): boolean {
    const folder = mkdtempSync(join(this.#directory, 'probe-'));
    for (const [name, text] of Object.entries(PROBE)) writeFileSync(join(folder, name), text);
    const { env, lines } = this.observed({}, [folder]);
    const { status, stderr } = spawnSync(process.execPath, [join(folder, 'main.mjs')], { env });
    const seen = new Set(lines().map(([, path]) => path));
    return (
      status === 0 && stderr.length === 0 && Object.keys(PROBE).every((name) => seen.has(join(folder, name)))
    );
  }

  remove(): void {
    rmSync(this.#directory, { recursive: true, force: true });
  }
}
