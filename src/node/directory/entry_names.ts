/**
 * Patterns for the names of the files and folders that repairs and offline commands create in a data
 * directory, such as `tree.damaged-1` or `log.before-recovery-2`. Callers use them to distinguish Kvorum's
 * own entries from a user's files, for example before they delete the remains of an interrupted restore.
 */

const REPLACED = 'log|loss|lost-keys|tree|snapshots|(node|epochs|lineage)[.]json';
const SUFFIXES = 'recovered|salvaging|salvaged|damaged-[0-9]+|before-recovery-[0-9]+';

/**
 * Matches the files and folders that a repair, a salvage or a recovery has renamed or left unfinished, such
 * as `tree.damaged-1` or `log.salvaging`.
 */
export const SET_ASIDE_ENTRY = new RegExp(`^(${REPLACED}|applied[.]state)[.](${SUFFIXES})([.]durable)?$`);

/**
 * Matches the files and folders that offline commands create in a data directory, also under a temporary or
 * backup name, such as `node.json.new` or `log.before-recovery-1`.
 */
export const STORE_ENTRY = new RegExp(
  `^(${REPLACED}|recovery|log[.]durable|release[.]json)([.](new|${SUFFIXES})([.]durable)?)?$`,
);
