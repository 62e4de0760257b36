/**
 * The programs whose inputs are known although observer.ts cannot look into them. Each starts no program of
 * the project, and reads none of its files unless an argument or a variable names the file. Any other
 * program, such as a shell, git or a compiler, makes its test run every time.
 */

/** The files that each program needs besides its executable. */
const PROGRAMS: Readonly<Record<string, readonly string[]>> = {
  // Debian's command is a script that starts this file.
  'chromium-headless-shell': ['/usr/lib/chromium/chromium-headless-shell'],
  ...Object.fromEntries(
    [
      ...['etcd', 'etcdctl', 'nats-server', 'redis-server', 'weed', 'curl', 'openssl'],
      ...['id', 'lsof', 'mkfifo', 'mount', 'ps', 'rmdir', 'sleep', 'stty', 'umount'],
    ].map((name) => [name, []]),
  ),
};

/** Returns undefined if the inputs are unknown. */
export function inputsOfProgram(name: string, args: readonly string[]): readonly string[] | undefined {
  // With a descriptor in place of a file, flock runs no command.
  if (name === 'flock') return args.every((arg) => /^(-[a-bd-z]|\d+)$/.test(arg)) ? [] : undefined;
  return Object.hasOwn(PROGRAMS, name) ? PROGRAMS[name] : undefined;
}
