/**
 * The command name to show in hints: `./kvorum` in a source checkout, which has its own launcher, and `npx
 * kvorum` otherwise.
 */
import { existsSync } from 'node:fs';

// The relative path works from both `build/src/cli/` and the bundle in `build/esm/cli/`.
export const COMMAND_NAME = existsSync(new URL('../../../kvorum', import.meta.url))
  ? './kvorum'
  : 'npx kvorum';
