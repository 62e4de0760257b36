/** Opens the backup target that `--to` names: a directory or `s3://BUCKET/PREFIX`. */
import { resolve } from 'node:path';
import { fileURLToPath } from 'node:url';
import { KvError } from '../../foundation/errors.ts';
import type { Ports } from '../../foundation/ports.ts';
import type { ArchiveTarget } from '../archive/archive_target.ts';
import type { Environment } from './aws_settings.ts';
import { DirectoryTarget } from './directory_target.ts';

/** Relative paths that are more likely meant as something else. A leading `./` selects the directory. */
const AMBIGUOUS_PLACES: readonly (readonly [pattern: RegExp, reading: string])[] = [
  [/^(s3[an]?|gcs|gs|az|https?|file)(:|;|\/\/)|^arn:/i, 'a URL'],
  [/^[^/\\]{2,}:[/\\]|^[\w.-]+@[\w.-]+:/, 'a URL or a path on another host'],
  [/^(~|\$[{(a-z_]|%\w+%|["'])/i, 'a path that no shell has expanded'],
];

export interface TargetOptions {
  readonly ports: Ports;
  readonly env: Environment;
  /** Whether to create a missing directory. Set by writers. */
  readonly create?: boolean;
}

/**
 * @throws KvError INVALID_ARGUMENT or CONFIG_INVALID, or a code such as UNAVAILABLE or PERMISSION_DENIED if
 * the directory cannot be created
 */
export async function openTarget(
  text: string,
  { ports, env, create = false }: TargetOptions,
): Promise<ArchiveTarget> {
  const trimmed = text.trim();
  if (/^s3:\/\//i.test(trimmed)) {
    const location = parseS3Url(trimmed);
    // Imported lazily, because directory targets do not need it.
    const { S3Target } = await import('./s3_target.ts');
    return new S3Target(location, env, ports);
  }
  const target = new DirectoryTarget(parseDirectory(trimmed), ports);
  if (create) await target.prepare();
  return target;
}

/** @throws KvError INVALID_ARGUMENT */
function parseDirectory(text: string): string {
  if (/^file:\/\/(localhost)?\/[^?#]+$/i.test(text)) {
    try {
      return resolve(fileURLToPath(text));
    } catch {
      // A bad escape, or no drive on Windows: the URL is rejected below.
    }
  }
  const reading = AMBIGUOUS_PLACES.find(([pattern]) => pattern.test(text))?.[1];
  if (text !== '' && reading === undefined) return resolve(text);
  const hint = reading === undefined ? '' : `; it looks like ${reading}: begin a directory with / or ./`;
  throw new KvError(
    'INVALID_ARGUMENT',
    `${JSON.stringify(text)} is not a valid backup location, allowed: a directory, or s3://BUCKET/PREFIX${hint}`,
  );
}

/** @throws KvError INVALID_ARGUMENT */
export function parseS3Url(text: string): { readonly bucket: string; readonly root: string } {
  const [, bucket = '', path = ''] = /^s3:\/\/([^/]*)\/*(.*)$/i.exec(text) ?? [];
  if (!/^[a-zA-Z0-9][\w.-]{1,62}$/.test(bucket))
    throw new KvError(
      'INVALID_ARGUMENT',
      `${JSON.stringify(text)} names no bucket, allowed: s3://BUCKET/PREFIX`,
    );
  const parts = path.split('/').filter((part) => part !== '');
  if (parts.some((part) => !/^[\w.-]+$/.test(part) || /^\.+$/.test(part)))
    throw new KvError(
      'INVALID_ARGUMENT',
      `the prefix in ${JSON.stringify(text)} may contain only letters, digits, _, ., - and /`,
    );
  return { bucket, root: parts.map((part) => `${part}/`).join('') };
}
