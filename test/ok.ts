/**
 * `npm run ok` runs all checks that a change must pass before it is committed. The build that npm runs first
 * does the type check.
 *
 *     node build/test/ok.js [--no-tests]
 *
 * Steps run sequentially. The first failing step prints its full output and ends the run with exit code 1.
 * `--no-tests` skips the quick tests, for callers that run them separately.
 */
import { spawn } from 'node:child_process';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';

const projectRoot = join(dirname(fileURLToPath(import.meta.url)), '..', '..');
/** Only ends a step that hangs. */
const STEP_LIMIT_MS = 900_000;

interface Step {
  readonly name: string;
  readonly command: readonly string[];
}

const lint: Step = {
  name: 'lint and format',
  command: [
    'node_modules/@biomejs/biome/bin/biome',
    'check',
    '--error-on-warnings',
    '--diagnostic-level=warn',
    '.',
  ],
};
const imports: Step = { name: 'import rules', command: ['build/test/run.js', '--quick', 'rules/imports'] };
const quickTests: Step = { name: 'quick tests', command: ['build/test/run.js', '--quick'] };

interface Outcome {
  readonly passed: boolean;
  readonly output: string;
  readonly seconds: number;
}

function runStep(step: Step): Promise<Outcome> {
  const started = performance.now();
  return new Promise((resolve, reject) => {
    const child = spawn(process.execPath, step.command, {
      cwd: projectRoot,
      stdio: ['ignore', 'pipe', 'pipe'],
      timeout: STEP_LIMIT_MS,
    });
    const chunks: Buffer[] = [];
    child.stdout.on('data', (chunk: Buffer) => chunks.push(chunk));
    child.stderr.on('data', (chunk: Buffer) => chunks.push(chunk));
    child.on('error', reject);
    child.on('close', (code, signal) => {
      const ending = signal === null ? '' : `\nended by ${signal} (limit ${STEP_LIMIT_MS / 1000} s)\n`;
      resolve({
        passed: code === 0,
        output: Buffer.concat(chunks).toString() + ending,
        seconds: (performance.now() - started) / 1000,
      });
    });
  });
}

/** Returns the last line of a step's output, which holds its totals if it prints any. */
function summary(output: string): string {
  return output.trimEnd().split('\n').at(-1)?.trim() ?? '';
}

async function main(): Promise<number> {
  const args = process.argv.slice(2);
  const unknown = args.find((arg) => arg !== '--no-tests');
  if (unknown !== undefined) throw new Error(`unknown option ${unknown}`);
  const steps = args.includes('--no-tests') ? [lint, imports] : [lint, imports, quickTests];
  for (const step of steps) {
    const { passed, output, seconds } = await runStep(step);
    const mark = passed ? 'ok  ' : 'FAIL';
    console.log(
      `${mark} ${step.name.padEnd(16)} ${seconds.toFixed(1).padStart(5)} s  ${passed ? summary(output) : ''}`,
    );
    if (!passed) {
      console.log(output);
      return 1;
    }
  }
  if (args.length > 0) console.log('     quick tests      left out (--no-tests)');
  return 0;
}

process.exitCode = await main();
