/**
 * Provides the pino package. The package build replaces this file with one that requires pino on the first
 * call (assembly/entries.js), because most programs never log through it.
 */
import { destination, pino } from 'pino';

export const loadPino = (): { pino: typeof pino; destination: typeof destination } => ({ pino, destination });
