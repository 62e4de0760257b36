/** The default logger of `open` and `startServer`: it reports only errors, as process warnings. */
import { isError } from '../errors.ts';
import { type Logger, silentLogger } from './logger.ts';

export const processWarnings: Logger = {
  ...silentLogger,
  error(message, facts) {
    const error = facts?.['error'];
    process.emitWarning(isError(error) ? `${message}: ${error.message}` : message, 'KvorumWarning');
  },
};
