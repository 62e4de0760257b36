/** Defines `kvorum shell`. The shell itself is loaded when it runs. */
import type { Command } from 'commander';
import type { GlobalOptions } from '../endpoints.ts';
import type { AddCommands } from '../program.ts';

export function addShell(program: Command, addCommands: AddCommands): void {
  program
    .command('shell')
    .description('run commands on one connection: at a prompt with completion, or from standard input')
    .addHelpText(
      'after',
      '\nThe options of `kvorum shell` apply to every line. A line with other connection options logs in by itself.\n' +
        'JSON needs single quotes. `get` prints binary values as base64:..., and no command can read standard input.\n' +
        'Ctrl-C ends the running command without undoing its writes. A script exits with the status of its first\n' +
        'failed line, or with 2 if only keys were absent or conditions false.\n\n' +
        'The history is kept in KVORUM_HISTORY (default: ~/.kvorum_history; empty: none). It leaves out lines that\n' +
        'begin with a space, are invalid, or may hold a password, secret or token.\n\n' +
        'Examples:\n  kvorum shell\n  kvorum --data ./data shell\n  kvorum shell < commands.txt',
    )
    .action(async () => (await import('./shell.ts')).runShell(program.opts<GlobalOptions>(), addCommands));
}
