/**
 * Masks passwords in the command's arguments, which other users of the machine can see with `ps`.
 *
 * On Linux and macOS, setting the process title overwrites the arguments. They stay visible until the program
 * has loaded, so a file, the environment or the prompt is safer.
 */
import {
  addressesWithoutCredentials,
  HIDDEN,
  withoutCredentials,
} from '../foundation/settings/hidden_credentials.ts';

/** Maps each sensitive option to the function that redacts its value. */
const REDACTORS: Readonly<Record<string, (value: string) => string>> = {
  '--user': (value) => value.replace(/:.*$/s, `:${HIDDEN}`),
  '--password': () => HIDDEN,
  '--nats': addressesWithoutCredentials,
};

/** Returns the arguments with secrets redacted. */
export function hideSecrets(args: readonly string[]): string[] {
  return args.map((argument, at) => {
    const redactValue = REDACTORS[args[at - 1] ?? ''];
    if (redactValue !== undefined) return redactValue(argument);
    const equals = argument.indexOf('=');
    const redactInline = equals < 0 ? undefined : REDACTORS[argument.slice(0, equals)];
    if (redactInline === undefined) return withoutCredentials(argument);
    return `${argument.slice(0, equals + 1)}${redactInline(argument.slice(equals + 1))}`;
  });
}

/**
 * Changes the process title only if there is a secret to hide, because process managers identify commands by
 * it.
 */
export function hideArguments(): void {
  const redacted = hideSecrets(process.argv);
  if (redacted.every((argument, at) => argument === process.argv[at])) return;
  // The title is truncated to the length of the original arguments.
  process.title = ['kvorum', ...redacted.slice(2)].join(' ');
}
