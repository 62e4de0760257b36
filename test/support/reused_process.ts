/**
 * Runs `kvorum` commands in a child process that stays (command_host.ts). Most commands take far less time
 * than loading the program and writing its coverage.
 */
import { type ChildProcess, fork } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { fileURLToPath } from 'node:url';
import type { CommandTask } from './command_host.ts';

const HOST = fileURLToPath(new URL('./command_host.js', import.meta.url));
const STATUS_DIGITS = 3;

export interface ProcessResult {
  readonly status: number | null;
  readonly stdout: string;
  readonly stderr: string;
  readonly stdoutBytes: Buffer;
}

/** Collects one output of a command, up to its end mark. */
class Output {
  readonly #chunks: Buffer[] = [];
  readonly #endMark: string;
  #tail = '';

  constructor(endMark: string) {
    this.#endMark = endMark;
  }

  add(chunk: Buffer): void {
    const length = this.#endMark.length + STATUS_DIGITS;
    this.#chunks.push(chunk);
    this.#tail = (this.#tail + chunk.subarray(-length).toString('latin1')).slice(-length);
  }

  /** The exit status, once the end mark has arrived. */
  get status(): number | undefined {
    const isComplete = this.#tail.slice(0, -STATUS_DIGITS) === this.#endMark;
    return isComplete ? Number(this.#tail.slice(-STATUS_DIGITS)) : undefined;
  }

  get bytes(): Buffer {
    const all = Buffer.concat(this.#chunks);
    return this.status === undefined ? all : all.subarray(0, -this.#tail.length);
  }
}

export class ReusedProcess {
  #child: ChildProcess | undefined;
  #previous: Promise<unknown> = Promise.resolve();

  /** Runs a command after the earlier ones. On timeout it is killed and its status is null. */
  run(args: readonly string[], env: NodeJS.ProcessEnv, limitMs: number): Promise<ProcessResult> {
    // JSON drops the variables that are undefined.
    const task = { args, env: JSON.parse(JSON.stringify(env)), cwd: process.cwd(), endMark: randomUUID() };
    const result = this.#previous.then(() => this.#runNow(task, limitMs));
    this.#previous = result;
    return result;
  }

  #runNow(task: CommandTask, limitMs: number): Promise<ProcessResult> {
    const child = this.#child ?? this.#start(task);
    const [out, errors] = [new Output(task.endMark), new Output(task.endMark)];
    return new Promise((resolve) => {
      const timer = setTimeout(() => child.kill('SIGKILL'), limitMs);
      const finish = (status: number | null): void => {
        clearTimeout(timer);
        child.off('close', finish);
        for (const stream of [child.stdout!, child.stderr!]) stream.removeAllListeners('data');
        const stdoutBytes = out.bytes;
        resolve({ status, stdout: stdoutBytes.toString(), stderr: errors.bytes.toString(), stdoutBytes });
      };
      const collectInto = (output: Output) => (chunk: Buffer) => {
        output.add(chunk);
        if (out.status !== undefined && errors.status !== undefined && !child.killed) finish(out.status);
      };
      child.stdout!.on('data', collectInto(out));
      child.stderr!.on('data', collectInto(errors));
      child.on('close', finish);
      child.send(task);
    });
  }

  #start({ env }: CommandTask): ChildProcess {
    this.#child = fork(HOST, {
      env,
      execArgv: [],
      stdio: ['ignore', 'pipe', 'pipe', 'ipc'],
    });
    return this.#child.on('exit', () => {
      this.#child = undefined;
    });
  }

  /** Lets the process exit after its last command, which writes its coverage. */
  async close(): Promise<void> {
    await this.#previous;
    if (this.#child === undefined) return;
    this.#child.disconnect();
    await once(this.#child, 'exit');
  }

  kill(): void {
    this.#child?.kill('SIGKILL');
  }
}
