/** The program with only the commands on single keys. */
import { addDataCommands } from './data/data_commands.ts';
import { runProgram } from './program.ts';

export const run = (): Promise<void> => runProgram(addDataCommands);
