/** Writes the reference of the command line: the help of every command. */
import type { Command } from 'commander';
import { addAllCommands } from '../../src/cli/full_program.ts';
import { createProgram } from '../../src/cli/program.ts';

const WIDTH = 110;
const INTRODUCTION = `# Command-line reference

<!-- \`npm run docs\` generates this page from the commands' help. -->

The options of \`kvorum\` itself apply to every command.
If you repeat an option, the last value counts, with a warning on stderr; with \`--json\`, only a command that has succeeded warns.
That includes \`--nats\`, so separate its servers with commas.
A second \`--endpoints\` is refused: use commas, and put a default into \`KVORUM_ENDPOINTS\`, which the flag overrides.
An option that "may be repeated" takes every value, as do \`--action\`, \`--host\` and \`--json-columns\`.
Several \`--cluster\` lists are joined unless they name a member twice.
\`--redis-match\` and \`--redis-sessions\` refuse a second value.
In a clone, run the program as \`./kvorum\`.`;

function sections(command: Command, path: readonly string[]): string[] {
  let help = '';
  const writeOut = (text: string): void => {
    help += text;
  };
  command
    .configureOutput({ writeOut, getOutHelpWidth: () => WIDTH, getOutHasColors: () => false })
    .outputHelp();
  const heading = `${path.length > 2 ? '###' : '##'} ${path.join(' ')}`;
  const visible = command
    .createHelp()
    .visibleCommands(command)
    .filter((one) => command.commands.includes(one));
  return [
    `${heading}\n\n\`\`\`text\n${help.trimEnd()}\n\`\`\``,
    ...visible.flatMap((one) => sections(one, [...path, one.name()])),
  ];
}

export function cliPage(): string {
  return `${[INTRODUCTION, ...sections(createProgram(addAllCommands), ['kvorum'])].join('\n\n')}\n`;
}
