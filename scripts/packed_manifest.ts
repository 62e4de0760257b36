/**
 * Keeps the script `prepare` out of the packed file, which is built already. npm would not run it there, but
 * would warn every user of an install script.
 *
 * npm packs package.json as it is on disk, so `prepack` renames the script. Every other build restores it:
 * normally `postpack`, or the next one after an interrupted pack.
 */
import { readFileSync, renameSync, writeFileSync } from 'node:fs';

export function setPrepareScript(isActive: boolean): void {
  const text = readFileSync('package.json', 'utf8');
  const wanted = text.replace(/"prepare(:off)?":/, isActive ? '"prepare":' : '"prepare:off":');
  if (wanted === text) return;
  writeFileSync('package.json.tmp', wanted);
  renameSync('package.json.tmp', 'package.json');
}
