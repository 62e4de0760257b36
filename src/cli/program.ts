/** Builds the `kvorum` program with its global options, runs it, and reports its errors. */

import { Command, type ParseOptionsResult } from 'commander';
import { HIDDEN, withoutCredentials } from '../foundation/settings/hidden_credentials.ts';
import { VERSION } from '../foundation/version.ts';
import { spellAsFlags } from '../foundation/wording/spelling.ts';
import { hideSecrets } from './hidden_arguments.ts';
import { handleRepeatedFlags } from './repeated_flags.ts';
import { exitOnBrokenPipe, fail, note, setRunningCommand } from './terminal/output.ts';
import { checkUserWords } from './user_words.ts';

/** Commands that run until they are stopped. `start` is `backup start`. */
export const SERVICE_COMMANDS: readonly string[] = ['serve', 'local', 'console', 'start'];
/** How long a service that has stopped waits for the reader of its output. */
const OUTPUT_WAIT_MS = 2_000;

/** The value of a mistyped option may be a password. */
const UNKNOWN_OPTION = /(unknown option '[^=']*=).*'/s;

export type AddCommands = (program: Command) => void;

/** Names a command without the program, such as `backup verify`. */
export const commandPath = (command: Command): string =>
  command.parent?.parent ? `${commandPath(command.parent)} ${command.name()}` : command.name();

class Program extends Command {
  override parseOptions(words: string[]): ParseOptionsResult {
    checkUserWords(this, words);
    return super.parseOptions(words);
  }
}

export function createProgram(addCommands: AddCommands): Command {
  const program = new Program('kvorum')
    .description('A replicated, ordered, transactional key-value store.')
    .version(VERSION)
    .option(
      '--endpoints <list>',
      'comma-separated HOST:PORT of nodes (default: KVORUM_ENDPOINTS, else the nodes of kvorum local)',
    )
    .option('--data <directory>', 'use the store in this directory instead of --endpoints')
    .option(
      '--user <name>',
      'user name for authentication (default: KVORUM_USER); the password comes from --password-file, KVORUM_PASSWORD, KVORUM_PASSWORD_FILE or a prompt',
    )
    .option(
      '--certs-dir <folder>',
      'directory of TLS files from `kvorum certs init`, for a node or a client (default: KVORUM_CERTS_DIR)',
    )
    .option(
      '--cacert <file>',
      'connect over TLS and verify nodes with this CA certificate (default: KVORUM_CACERT)',
    )
    .option('--cert <file>', 'client certificate; its common name is the user (default: KVORUM_CERT)')
    .option('--key <file>', 'private key of --cert (default: KVORUM_KEY)')
    .option('--password-file <file>', 'file with the password of --user')
    .option('--json', 'machine-readable output')
    .option('--timeout <time>', 'timeout of each request (default 5s)')
    .configureOutput({
      outputError: (text) => note(withoutCredentials(text.trimEnd().replace(UNKNOWN_OPTION, `$1${HIDDEN}'`))),
    })
    .showHelpAfterError('(kvorum --help shows all commands)')
    .addHelpText(
      'after',
      `
Put -- before a key or value that begins with a dash, and write such a value of a flag as --start=-value.
A duration needs a unit (500ms, 5s, 10m, 2h, 7d), and a time needs its zone (2026-12-18T10:00Z).
A key that looks like a tuple is read as one if the store has only the tuple.
To write such a key, add --tuple or --no-tuple.

Examples:
  kvorum local                     three nodes on this machine
  kvorum put colour blue           write
  kvorum get colour                read
  kvorum --data ./data scan        read a directory, without a server
  kvorum watch colour              see changes
  kvorum shell                     a prompt with completion and history
  kvorum status                    show each node's role and health
  kvorum top                       live status with rates and latencies
  kvorum COMMAND --help            help for one command`,
    );

  // The program consumes its options wherever they stand, but some commands have a --data of their own.
  const passData = (_parent: Command, command: Command): void => {
    const { data } = program.opts<{ data?: string }>();
    if (data === undefined || !command.options.some(({ long }) => long === '--data')) return;
    command.setOptionValueWithSource('data', data, 'cli');
    program.setOptionValue('data', undefined);
  };
  addCommands(program);
  handleRepeatedFlags(program);
  for (const parent of [program, ...program.commands]) parent.hook('preSubcommand', passData);
  return program;
}

export async function runProgram(addCommands: AddCommands): Promise<void> {
  spellAsFlags();
  const program = createProgram(addCommands);
  let isService = false;
  program.hook('preAction', (_program, command) => {
    isService = SERVICE_COMMANDS.includes(command.name());
    exitOnBrokenPipe(isService);
    setRunningCommand(commandPath(command));
  });
  // Libraries export the arguments: OpenTelemetry adds them to every trace.
  const args = process.argv;
  process.argv = [...args.slice(0, 2), ...hideSecrets(args.slice(2))];

  try {
    await program.parseAsync(args);
  } catch (error) {
    fail(error, program.opts<{ json?: boolean }>().json === true);
  }
  if (isService) setTimeout(() => process.exit(), OUTPUT_WAIT_MS).unref();
}
