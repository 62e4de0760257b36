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
      '\nThe history is kept in KVORUM_HISTORY (default: ~/.kvorum_history; empty: none).\n\n' +
        'Examples:\n  kvorum shell\n  kvorum --data ./data shell\n  kvorum shell < commands.txt',
    )
    .action(async () => (await import('./shell.ts')).runShell(program.opts<GlobalOptions>(), addCommands));
}
