/**
 * Tells a command that it runs as a line of `kvorum shell`. It then shares the process and standard input
 * with other lines, so it must neither exit nor read that input.
 */

/** `line` is set while a line runs. Aborting it stands for the signal that would kill a process. */
export const shell: { line: AbortController | undefined } = { line: undefined };
