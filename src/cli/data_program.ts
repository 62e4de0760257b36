/** A reduced CLI with only `get`, `put`, `del` and `incr`. */
import { addDataCommands } from './keys/data_commands.ts';
import { runProgram } from './program.ts';

export const run = (): Promise<void> => runProgram(addDataCommands);
