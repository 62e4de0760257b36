/**
 * Certificates and keys in files.
 *
 * Invariants: a file is whole or as it was before, whatever ends the command; a key can be read by its owner alone from its first byte on; files that belong together are replaced together; no more than
 * MAX_FILE_BYTES of a file are read.
 */
import { randomBytes, X509Certificate } from 'node:crypto';
import {
  closeSync,
  fsyncSync,
  linkSync,
  lstatSync,
  mkdirSync,
  openSync,
  readSync,
  renameSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { basename, dirname, join } from 'node:path';
import { pemBlocks, pemOf } from '../../certificates/pem.ts';
import { KvError, messageOf } from '../../errors.ts';
import { savedText } from '../../foundation/text_file.ts';
import { onSignals } from '../terminal/signals.ts';

const MAX_FILE_BYTES = 16 * 1024 * 1024;
const DER_SEQUENCE = 0x30;

export interface NewFile {
  readonly path: string;
  readonly text: string;
  /** A key: only its owner may read it. */
  readonly secret?: boolean;
}

/** Makes the folder where it is missing, for its owner alone. */
export function makeFolder(path: string): void {
  told(`make the folder ${path}`, () => mkdirSync(path, { recursive: true, mode: 0o700 }));
}

/** Writes all files or none. @param mayReplace false: it is an error when the first of them is there already */
export function writeFiles(files: readonly NewFile[], mayReplace: boolean): void {
  const drafts = files.map((file) => {
    const { path } = file;
    return {
      file,
      path,
      draft: join(dirname(path), `.${basename(path)}.${randomBytes(6).toString('hex')}.tmp`),
    };
  });
  // A signal does not end the command between two files that belong together.
  const off = onSignals(() => undefined);
  try {
    for (const { file, path, draft } of drafts) told(`write ${path}`, () => writeDraft(draft, file));
    for (const { path } of drafts)
      if (lstatSync(path, { throwIfNoEntry: false })?.isDirectory() === true)
        throw new KvError('INVALID_ARGUMENT', `cannot write ${path}: it is a folder`);
    const put = mayReplace ? renameSync : renameToNew;
    for (const { path, draft } of drafts) told(`write ${path}`, () => put(draft, path));
  } finally {
    for (const { draft } of drafts) rmSync(draft, { force: true });
    off();
  }
}

function writeDraft(draft: string, { text, secret }: NewFile): void {
  const file = openSync(draft, 'wx', secret === true ? 0o600 : 0o644);
  try {
    writeFileSync(file, text);
    fsyncSync(file);
  } finally {
    closeSync(file);
  }
}

/** Of two commands that make the same file at once, one fails. */
function renameToNew(from: string, to: string): void {
  try {
    linkSync(from, to);
  } catch (error) {
    // Some file systems have no links: there the check of the caller must do.
    if (!isSystemError(error) || error.code === 'EEXIST' || lstatSync(to, { throwIfNoEntry: false }))
      throw error;
    renameSync(from, to);
  }
}

/** The certificate in a file, the first where it has several. @throws KvError that says what the file holds instead */
export function readCertificate(path: string): string {
  return readBlocks(path, ['CERTIFICATE'])[0]!.pem;
}

/** The blocks of some kinds in a file, at least one. @throws KvError that says what the file holds instead */
export function readBlocks(path: string, labels: readonly string[]): ReturnType<typeof pemBlocks> {
  const bytes = readBytes(path);
  const blocks = pemBlocks(savedText(bytes));
  // Nodes take a certificate in DER, too.
  if (isCertificate(bytes))
    blocks.push({ label: 'CERTIFICATE', pem: pemOf('CERTIFICATE', bytes), der: bytes });
  const wanted = blocks.filter(({ label }) => labels.includes(label));
  if (wanted.length > 0) return wanted;
  throw new KvError('INVALID_ARGUMENT', `${path} ${insteadOf(bytes, blocks[0]?.label)}`);
}

function isCertificate(bytes: Buffer): boolean {
  if (bytes[0] !== DER_SEQUENCE) return false;
  try {
    return new X509Certificate(bytes).raw.length > 0;
  } catch {
    // Something else in DER: the caller says so.
    return false;
  }
}

function insteadOf(bytes: Buffer, label: string | undefined): string {
  if (label?.endsWith('PRIVATE KEY')) return 'is a private key, not a certificate';
  if (label !== undefined) return `holds no certificate but: ${label}`;
  if (bytes.length === 0) return 'is empty';
  if (bytes[0] === DER_SEQUENCE && (bytes[1] ?? 0) >= 0x80)
    return 'is in DER, but no certificate: keys and revocation lists are read in PEM';
  if (bytes.includes('-----BEGIN '))
    return 'is cut off or damaged: it has the beginning of a PEM block, but not all of it';
  return 'is no certificate in PEM (-----BEGIN CERTIFICATE-----)';
}

/** Also from a pipe. @throws KvError */
export function readBytes(path: string): Buffer {
  return told(`read ${path}`, () => {
    const file = openSync(path, 'r');
    try {
      const chunks: Buffer[] = [];
      for (let total = 0; ; ) {
        const chunk = Buffer.allocUnsafe(65_536);
        const count = readSync(file, chunk);
        if (count === 0) return Buffer.concat(chunks);
        chunks.push(chunk.subarray(0, count));
        total += count;
        if (total > MAX_FILE_BYTES)
          throw new KvError(
            'INVALID_ARGUMENT',
            `${path} is too large for certificates: more than ${MAX_FILE_BYTES} bytes`,
          );
      }
    } finally {
      closeSync(file);
    }
  });
}

const isSystemError = (error: unknown): error is NodeJS.ErrnoException =>
  error instanceof Error && 'syscall' in error;

/** Runs `work`; an error of the system says what could not be done. */
function told<T>(what: string, work: () => T): T {
  try {
    return work();
  } catch (cause) {
    if (!isSystemError(cause)) throw cause;
    const codes = { ENOENT: 'NOT_FOUND', ENOSPC: 'NO_SPACE', EDQUOT: 'NO_SPACE' } as const;
    const code = codes[cause.code as keyof typeof codes] ?? 'INVALID_ARGUMENT';
    throw new KvError(code, `cannot ${what}: ${messageOf(cause)}`, { cause });
  }
}
