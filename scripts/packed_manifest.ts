/**
 * Removes the script `prepare` from the file that `npm pack` has written, which is built already. npm would
 * not run it there, but would warn every user of an install script, or refuse it with `strict-allow-scripts`.
 *
 * The clone needs the script and is never edited, because npm runs no script after a pack that fails. The
 * price is that the checksums which npm prints are those of the file before this change.
 */
import { createHash } from 'node:crypto';
import { existsSync, readFileSync, renameSync, writeFileSync } from 'node:fs';
import { resolve } from 'node:path';
import { gunzipSync, gzipSync } from 'node:zlib';

const integrityOf = (bytes: Uint8Array): string =>
  `sha512-${createHash('sha512').update(bytes).digest('base64')}`;

/** Overwrites the script with spaces. The entry keeps its size, and tar has no checksum of contents. */
function withoutPrepare(packed: Buffer): Buffer {
  const archive = gunzipSync(packed);
  const manifest = readFileSync('package.json', 'latin1');
  const at = archive.indexOf(manifest, 0, 'latin1');
  if (at < 0) throw new Error('package.json has changed during npm pack: pack again');
  archive.write(
    manifest.replace(/"prepare": "[^"]*",/, (script) => ' '.repeat(script.length)),
    at,
    'latin1',
  );
  return gzipSync(archive, { level: 9 });
}

/** @param env the environment of npm's script `postpack` */
export function finishPackedFile(env: NodeJS.ProcessEnv, report: (message: string) => void): void {
  // `npm publish` writes no file, and npm ignores `prepare` in a package from a registry.
  if (env['npm_command'] !== 'pack' || env['npm_config_dry_run'] === 'true') return;
  const name = `${env['npm_package_name']}-${env['npm_package_version']}.tgz`;
  const path = resolve(env['INIT_CWD'] ?? '', env['npm_config_pack_destination'] ?? '', name);
  const packed = existsSync(path) ? readFileSync(path) : undefined;
  if (packed === undefined || integrityOf(packed) !== env['npm_package_integrity']) {
    report(`the packed file is not at ${path}, so it may keep the script "prepare"`);
    return;
  }
  const finished = withoutPrepare(packed);
  writeFileSync(`${path}.tmp`, finished);
  renameSync(`${path}.tmp`, path);
  report(
    `removed the script "prepare" from ${name}; its integrity is ${integrityOf(finished)}, not the one that npm prints`,
  );
}
