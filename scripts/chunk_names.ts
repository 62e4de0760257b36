/**
 * Names each chunk by the release and by the modules in it. esbuild names a chunk by its content, so one edit
 * would change every chunk that leads to it, and the tests that load any of those would run again.
 *
 * The release is part of the name, so that a running program never loads a chunk of an upgraded package.
 */
import { createHash } from 'node:crypto';
import { readFileSync, rmSync, writeFileSync } from 'node:fs';
import { basename, dirname } from 'node:path';
import type { Metafile } from 'esbuild';

const CONTENT_HASH = /-[A-Z2-7]{8}\.js$/;
const QUOTED_FILE = /(?<=["']\.\/)[\w-]+\.js(?=["'])/g;

/** REQUIRES: the outputs lie in one directory. */
export function renameChunks(outputs: Metafile['outputs']): void {
  const { version } = JSON.parse(readFileSync('package.json', 'utf8'));
  const stable = Object.entries(outputs).map(([path, { entryPoint, inputs }]): [string, string] => {
    const identity = JSON.stringify([version, entryPoint, Object.keys(inputs).sort()]);
    const hash = createHash('sha256').update(identity).digest('hex').slice(0, 8);
    return [basename(path), basename(path).replace(CONTENT_HASH, `-${hash}.js`)];
  });
  // Chunks without a module cannot be told apart, and keep their names.
  const names = new Map(stable.filter(([, name]) => stable.filter(([, one]) => one === name).length === 1));
  const renamed = (name: string): string => names.get(name) ?? name;
  for (const path of Object.keys(outputs)) {
    const text = readFileSync(path, 'utf8').replace(QUOTED_FILE, renamed);
    rmSync(path);
    writeFileSync(`${dirname(path)}/${renamed(basename(path))}`, text);
  }
}
