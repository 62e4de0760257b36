/** A reduced CLI with only `serve`, so that a node does not keep the other commands in memory. */
import { runProgram } from './program.ts';
import { addServe } from './serve.ts';

export const run = (): Promise<void> => runProgram(addServe);
