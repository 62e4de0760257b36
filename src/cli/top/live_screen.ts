/**
 * Full-screen terminal mode: uses the alternate screen, redraws in place and reads single key presses.
 *
 * Invariant: the terminal is restored by `close` and on any exit that the process can observe.
 */
import type { ReadStream, WriteStream } from 'node:tty';

/** Switches to the alternate screen, hides the cursor and disables line wrapping. */
const ENTER_ALT_SCREEN = '\x1b[?1049h\x1b[?25l\x1b[?7l';
const LEAVE_ALT_SCREEN = '\x1b[?7h\x1b[?25h\x1b[?1049l';
const HOME = '\x1b[H';
const CLEAR_LINE = '\x1b[K';
const CLEAR_BELOW = '\x1b[J';

/** Includes Ctrl-C and Ctrl-D, which arrive as plain input in raw mode. */
const QUIT_KEYS = ['q', 'Q', '\x03', '\x04'];
const CTRL_Z = '\x1a';
const RESUME_FALLBACK_MS = 50;

export interface LiveScreenOptions {
  readonly input: ReadStream;
  readonly output: WriteStream;
  /** Called when the user presses a quit key. */
  readonly onQuit: () => void;
  /** Called when the screen must be redrawn. */
  readonly onRedraw: () => void;
}

export class LiveScreen {
  readonly #options: LiveScreenOptions;
  #isOpen = false;
  #resumeTimer: NodeJS.Timeout | undefined;

  constructor(options: LiveScreenOptions) {
    this.#options = options;
  }

  open(): void {
    const { input, output, onRedraw } = this.#options;
    this.#enter();
    input.on('data', this.#onKeys);
    output.on('resize', onRedraw);
    process.on('SIGCONT', this.#onContinued);
    process.on('exit', this.#leave);
    // Leave the alternate screen before the error is printed, or the message would vanish with it.
    process.on('uncaughtExceptionMonitor', this.#leave);
  }

  draw(lines: readonly string[]): void {
    const { output } = this.#options;
    // Skip this frame if the terminal has not consumed the previous one.
    if (!this.#isOpen || output.writableNeedDrain) return;
    output.write(HOME + lines.map((line) => line + CLEAR_LINE).join('\r\n') + CLEAR_BELOW);
  }

  close(): void {
    const { input, output, onRedraw } = this.#options;
    this.#leave();
    clearTimeout(this.#resumeTimer);
    input.off('data', this.#onKeys);
    // Otherwise stdin would keep the process alive.
    input.pause();
    output.off('resize', onRedraw);
    process.off('SIGCONT', this.#onContinued);
    process.off('exit', this.#leave);
    process.off('uncaughtExceptionMonitor', this.#leave);
  }

  #enter(): void {
    const { input, output } = this.#options;
    this.#isOpen = true;
    if (input.isTTY) input.setRawMode(true);
    output.write(ENTER_ALT_SCREEN);
  }

  readonly #leave = (): void => {
    if (!this.#isOpen) return;
    const { input, output } = this.#options;
    this.#isOpen = false;
    output.write(LEAVE_ALT_SCREEN);
    if (input.isTTY) input.setRawMode(false);
  };

  readonly #onKeys = (keys: Buffer): void => {
    for (const key of keys.toString('latin1')) {
      if (QUIT_KEYS.includes(key)) return this.#options.onQuit();
      if (key !== CTRL_Z) continue;
      this.#leave();
      process.kill(process.pid, 'SIGTSTP');
      // Without a job-control shell, the kernel discards SIGTSTP and no SIGCONT follows. Resume on a timer.
      this.#resumeTimer = setTimeout(this.#onContinued, RESUME_FALLBACK_MS);
    }
  };

  /** Restores the screen after Ctrl-Z and `fg`. */
  readonly #onContinued = (): void => {
    this.#leave();
    this.#enter();
    this.#options.onRedraw();
  };
}
