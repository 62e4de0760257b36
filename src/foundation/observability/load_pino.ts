/**
 * Returns pino's exports. Most programs never log through pino, so scripts/bundles.ts replaces this file
 * with one that requires it on the first call.
 */
import { pino } from 'pino';

export const loadPino = (): { pino: typeof pino } => ({ pino });
