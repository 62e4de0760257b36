/** Builds the errors that report table corruption. */
import { corruptFile } from '../../../foundation/errors.ts';
import { newerFormatError } from '../../newer_format.ts';
import { type Decoded, FORMAT_VERSION } from './format.ts';

/**
 * Returns the decoded value.
 * @throws KvError CORRUPT, or UNSUPPORTED_VERSION for a table from a newer release.
 */
export function decodedOrThrow<T>(file: string, offset: number, decoded: Decoded<T>): T {
  if (decoded.ok) return decoded.value;
  if (decoded.newerVersion === undefined) throw corruptFile(file, offset, decoded.problem);
  throw newerFormatError(file, offset, decoded.newerVersion, FORMAT_VERSION);
}
