/**
 * The command name to show in hints: the launcher of a source checkout (`./kvorum` in its root), and `npx
 * kvorum` otherwise.
 */
import { existsSync, realpathSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import { shellQuote } from '../foundation/wording/shell_quote.ts';

function commandName(): string {
  // The relative path works from both `build/src/cli/` and the bundle in `build/esm/cli/`.
  const launcher = fileURLToPath(new URL('../../../kvorum', import.meta.url));
  if (!existsSync(launcher)) return 'npx kvorum';
  return existsSync('kvorum') && realpathSync('kvorum') === launcher ? './kvorum' : shellQuote(launcher);
}

export const COMMAND_NAME = commandName();
