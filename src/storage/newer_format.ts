/**
 * Distinguishes a file in a newer format from a corrupt one. The magic and version fields never move, so a
 * higher version means a newer release, unless the checksum shows that only this field was altered.
 *
 * A newer file and the files next to it are never modified, so the release that wrote them can still read
 * them.
 */
import { KvError } from '../foundation/errors.ts';

interface FormatVersion {
  readonly found: number;
  readonly known: number;
  /** Returns true if the file's checksum matches when its version field is set to `version`. */
  readonly checksumMatches: (version: number) => boolean;
}

/** Versions increase by one, so a larger jump than this indicates corruption. */
const MAX_VERSION_JUMP = 100;

/** Returns true if a newer release wrote the file. Any other unknown version is corruption. */
export function isNewer({ found, known, checksumMatches }: FormatVersion): boolean {
  if (found <= known) return false;
  if (checksumMatches(found)) return true;
  for (let version = 1; version <= known; version++) if (checksumMatches(version)) return false;
  // A newer format may compute its checksum differently.
  return found <= known + MAX_VERSION_JUMP;
}

/** Builds the UNSUPPORTED_VERSION error. `offset` is the position of the version field. */
export function newerFormatError(file: string, offset: number, found: number, known: number): KvError {
  return new KvError(
    'UNSUPPORTED_VERSION',
    `${file} has format version ${found}, but this release supports up to ${known}: a newer release wrote it; its data was not touched`,
    { details: { file, offset, formatVersion: found, knownVersion: known } },
  );
}
