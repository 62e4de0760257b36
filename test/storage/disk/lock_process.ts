/**
 * A child process that locks and unlocks a directory. It reads one command per line, `lock` or `release`, and
 * prints `locked`, `released` or the error.
 *
 *     node lock_process.js DIRECTORY [PLATFORM]     PLATFORM overrides process.platform
 */
import { createInterface } from 'node:readline';

const [directory = '', platform] = process.argv.slice(2);
if (platform !== undefined) Object.defineProperty(process, 'platform', { value: platform });
const { lockDirectory } = await import('../../../src/storage/disk/directory_lock.ts');

let held: { release(): Promise<void> } | undefined;
console.log('ready');
for await (const word of createInterface({ input: process.stdin })) {
  try {
    if (word === 'lock') held = await lockDirectory(directory, `${directory}/LOCK`);
    else await held?.release();
    console.log(word === 'lock' ? 'locked' : 'released');
  } catch (error) {
    console.log(`${error instanceof Error && 'code' in error ? error.code : ''} ${error}`);
  }
}
process.exit();
