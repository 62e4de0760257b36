/** How damage in a table is told. */
import { corruptFile } from '../../../errors.ts';
import { newerFormat } from '../../newer_format.ts';
import { type Decoded, FORMAT_VERSION } from './format.ts';

/** What was decoded. @throws KvError CORRUPT, UNSUPPORTED_VERSION for a table of a later release */
export function decodedOrThrow<T>(file: string, offset: number, decoded: Decoded<T>): T {
  if (decoded.ok) return decoded.value;
  if (decoded.newerVersion === undefined) throw corruptFile(file, offset, decoded.problem);
  throw newerFormat(file, offset, decoded.newerVersion, FORMAT_VERSION);
}
