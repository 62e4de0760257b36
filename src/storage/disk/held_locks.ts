/** Finds the file locks of this process, also those that `flock COMMAND` has passed on. Linux only. */
import * as fs from 'node:fs';

const DESCRIPTORS = '/proc/self/fdinfo';

/** Whether `matches` accepts a locked descriptor, given the kernel's line about its lock. */
export function holdsLock(matches: (fd: number, lock: string) => boolean): boolean {
  if (!fs.existsSync(DESCRIPTORS)) return false;
  return fs.readdirSync(DESCRIPTORS).some((fd) => {
    try {
      const locks = fs.readFileSync(`${DESCRIPTORS}/${fd}`, 'utf8').match(/^lock:.*/gm);
      return locks?.some((lock) => matches(Number(fd), lock));
    } catch {
      // The descriptor was closed after the listing.
      return false;
    }
  });
}
