/**
 * Hides passwords that stand among the arguments of a command from other users of the machine, who see all arguments in `ps`.
 *
 * On Linux and macOS a process's title takes the place of its arguments. Others can still see them until the program has been loaded: a file, the environment or the prompt is better.
 */
import { addressesWithoutCredentials, HIDDEN, withoutCredentials } from '../settings/hidden_credentials.ts';

/** What is shown of the value of an option. */
const SHOWN: Readonly<Record<string, (value: string) => string>> = {
  '--user': (value) => value.replace(/:.*$/s, `:${HIDDEN}`),
  '--password': () => HIDDEN,
  '--nats': addressesWithoutCredentials,
};

/** Arguments as others may see them. */
export function hideSecrets(args: readonly string[]): string[] {
  return args.map((argument, at) => {
    const before = SHOWN[args[at - 1] ?? ''];
    if (before !== undefined) return before(argument);
    const equals = argument.indexOf('=');
    const own = equals < 0 ? undefined : SHOWN[argument.slice(0, equals)];
    if (own === undefined) return withoutCredentials(argument);
    return `${argument.slice(0, equals + 1)}${own(argument.slice(equals + 1))}`;
  });
}

/** Leaves the title alone where there is nothing to hide: process managers know commands by it. */
export function hideArguments(): void {
  const shown = hideSecrets(process.argv);
  if (shown.every((argument, at) => argument === process.argv[at])) return;
  // No longer than the arguments were: what does not fit there is cut off.
  process.title = ['kvorum', ...shown.slice(2)].join(' ');
}
