/** `kvorum completion`: generates shell completion scripts from the command definitions. */
import type { Command } from 'commander';
import { KvError } from '../foundation/errors.ts';

/** A node of the command tree, identified by its subcommand path. */
interface CommandNode {
  /** `''`, `' member'`, `' member list'` */
  readonly path: string;
  readonly choices: readonly { readonly word: string; readonly about: string }[];
}

const SHELLS = { bash: bashScript, zsh: zshScript, fish: fishScript } as const;

export function addCompletion(program: Command): void {
  program
    .command('completion')
    .description('print a shell completion script')
    .argument('<shell>', Object.keys(SHELLS).join(', '))
    .addHelpText(
      'after',
      '\nExamples:\n  source <(kvorum completion bash)                                 in ~/.bashrc\n' +
        '  source <(kvorum completion zsh)                                  in ~/.zshrc\n' +
        '  kvorum completion fish > ~/.config/fish/completions/kvorum.fish',
    )
    .action((shell: string) => {
      const script = Object.hasOwn(SHELLS, shell) ? SHELLS[shell as keyof typeof SHELLS] : undefined;
      if (script === undefined)
        throw new KvError(
          'INVALID_ARGUMENT',
          `the shell is ${JSON.stringify(shell)}, allowed: ${Object.keys(SHELLS).join(', ')}`,
        );
      process.stdout.write(script(commandNodes(program, '')));
    });
}

function commandNodes(command: Command, path: string): CommandNode[] {
  const commands = command.commands.map((one) => ({ word: one.name(), about: one.description() }));
  const options = command.options.map((one) => ({ word: one.long ?? one.flags, about: one.description }));
  return [
    { path, choices: [...commands, ...options, { word: '--help', about: 'show help' }] },
    ...command.commands.flatMap((one) => commandNodes(one, `${path} ${one.name()}`)),
  ];
}

/** Single-quotes text in a way that is safe for bash, zsh and fish. */
const quoted = (text: string): string => `'${text.replaceAll('\\', '').replaceAll("'", '’')}'`;
const wordsOf = ({ choices }: CommandNode): string => choices.map(({ word }) => word).join(' ');
const withoutRoot = (nodes: readonly CommandNode[]): CommandNode[] => nodes.filter(({ path }) => path !== '');

function bashScript(nodes: readonly CommandNode[]): string {
  return `_kvorum() {
  local at='' words='' i
  for ((i = 1; i < COMP_CWORD; i++)); do
    case "$at \${COMP_WORDS[i]}" in
      ${withoutRoot(nodes)
        .map(({ path }) => quoted(path))
        .join(' | ')}) at="$at \${COMP_WORDS[i]}" ;;
    esac
  done
  case "$at" in
${nodes.map((node) => `    ${quoted(node.path)}) words=${quoted(wordsOf(node))} ;;`).join('\n')}
  esac
  mapfile -t COMPREPLY < <(compgen -W "$words" -- "\${COMP_WORDS[COMP_CWORD]}")
}
complete -o default -F _kvorum kvorum
`;
}

function zshScript(nodes: readonly CommandNode[]): string {
  const formatChoices = ({ choices }: CommandNode): string =>
    choices.map(({ word, about }) => quoted(`${word}:${about}`)).join(' ');
  return `#compdef kvorum
_kvorum() {
  local at='' i
  local -a choices
  for ((i = 2; i < CURRENT; i++)); do
    case "$at \${words[i]}" in
      (${withoutRoot(nodes)
        .map(({ path }) => quoted(path))
        .join(' | ')}) at="$at \${words[i]}" ;;
    esac
  done
  case "$at" in
${nodes.map((node) => `    (${quoted(node.path)}) choices=(${formatChoices(node)}) ;;`).join('\n')}
  esac
  _describe 'kvorum' choices || _files
}
(( $+functions[compdef] )) || { autoload -Uz compinit && compinit; }
compdef _kvorum kvorum
`;
}

function fishScript(nodes: readonly CommandNode[]): string {
  const lines = nodes.flatMap(({ path, choices }) =>
    choices.map(({ word, about }) => {
      const what = word.startsWith('--') ? `-l ${word.slice(2)}` : `-a ${quoted(word)}`;
      return `complete -c kvorum -n ${quoted(`__kvorum_is_at "${path}"`)} ${what} -d ${quoted(about)}`;
    }),
  );
  return `function __kvorum_is_at
  set -l at ''
  for word in (commandline -opc)[2..-1]
    switch "$at $word"
      case ${withoutRoot(nodes)
        .map(({ path }) => quoted(path))
        .join(' ')}
        set at "$at $word"
    end
  end
  test "$at" = "$argv[1]"
end
${lines.join('\n')}
`;
}
