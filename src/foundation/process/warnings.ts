/** Process warnings: the way to tell an application of a problem that fails none of its calls. */

/** Remote clients choose the subjects too, so their number is bounded. */
const MAX_SUBJECTS = 1_000;

/** An error reaches the listeners of `process.on('warning')` as it is, with its own name and code. */
export function emitWarning(problem: string | Error, code?: string): void {
  process.emitWarning(problem, { type: 'KvorumWarning', ...(code !== undefined && { code }) });
}

/** Emits warnings with one code, each subject once. */
export class Warnings {
  readonly #code: string;
  readonly #subjects = new Set<string>();

  constructor(code: string) {
    this.#code = code;
  }

  /** Spares a frequent caller the building of a message. */
  isSilent(subject: string): boolean {
    return this.#subjects.size >= MAX_SUBJECTS || this.#subjects.has(subject);
  }

  warnOnce(subject: string, message: string): void {
    if (this.isSilent(subject)) return;
    const isLast = this.#subjects.add(subject).size === MAX_SUBJECTS;
    const more = isLast ? `; no more than ${MAX_SUBJECTS} names are reported` : '';
    emitWarning(`${message}${more}`, this.#code);
  }
}
