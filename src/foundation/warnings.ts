/** Process warnings about input that is accepted, though it may be a mistake. */

/** Remote clients choose the subjects too, so their number is bounded. */
const MAX_SUBJECTS = 1_000;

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
    process.emitWarning(`${message}${more}`, { type: 'KvorumWarning', code: this.#code });
  }
}
