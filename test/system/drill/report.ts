/**
 * Prints a drill's progress and builds its report: each step with its title, observations and duration.
 *
 * A step that throws ends the drill and is reported as failed. The report is written in either case.
 */
import { writeFileSync } from 'node:fs';

interface Step {
  readonly title: string;
  readonly facts: string[];
  tookMs: number;
  error: string | undefined;
}

export class Report {
  readonly #steps: Step[] = [];
  readonly #print: (line: string) => void;

  constructor(say: (line: string) => void) {
    this.#print = say;
  }

  /** Runs one step. The step calls `tell` to add an observation to the report. */
  async step(title: string, run: (tell: (fact: string) => void) => Promise<void>): Promise<void> {
    const step: Step = { title, facts: [], tookMs: 0, error: undefined };
    this.#steps.push(step);
    this.#print(`\n${this.#steps.length}. ${title}`);
    const startedMs = performance.now();
    try {
      await run((fact) => {
        step.facts.push(fact);
        this.#print(`   ${fact}`);
      });
    } catch (error) {
      step.error = error instanceof Error ? error.message : String(error);
      this.#print(`   FAILED: ${step.error}`);
      throw error;
    } finally {
      step.tookMs = performance.now() - startedMs;
      this.#print(`   (${formatSeconds(step.tookMs)})`);
    }
  }

  get passed(): number {
    return this.#steps.filter(({ error }) => error === undefined).length;
  }

  get failed(): number {
    return this.#steps.length - this.passed;
  }

  /** The report as Markdown. */
  get text(): string {
    const totalMs = this.#steps.reduce((sum, { tookMs }) => sum + tookMs, 0);
    const outcome = this.failed === 0 ? 'Everything went as it should.' : 'The drill failed.';
    const lines = ['# Drill', '', `${outcome} ${this.#steps.length} steps, ${formatSeconds(totalMs)}.`];
    for (const [at, { title, facts, tookMs, error }] of this.#steps.entries()) {
      lines.push(
        '',
        `## ${at + 1}. ${title} (${formatSeconds(tookMs)})`,
        '',
        ...facts.map((fact) => `- ${fact}`),
      );
      if (error !== undefined) lines.push(`- **Failed**: ${error}`);
    }
    return `${lines.join('\n')}\n`;
  }

  write(file: string): void {
    writeFileSync(file, this.text);
  }
}

const formatSeconds = (ms: number): string => `${(ms / 1_000).toFixed(1)} s`;
