/**
 * Verifies an audit log. Detects changed, removed, reordered and truncated records, and reports the intact
 * ranges.
 *
 * Anyone who can write the files can recompute the hashes, so only signatures prove anything, and only
 * against those who cannot read the private key. With a key, records from before the node began to sign count
 * as unsigned: begin in a new directory. A replaced key file signs from the next signature on, so pass every
 * key.
 *
 * Invariants:
 * - The log is streamed in a single pass.
 * - After a problem, verification resumes from the next parseable record, so one modification is reported
 *   once.
 * - All problems are counted, and at most `MAX_PROBLEMS` are listed.
 */
import type { Disk } from '../../storage/disk/disk.ts';
import type { HeadVerifier } from './chain.ts';
import { type ChainedRecord, expectedLineHash, FIRST_HASH, headText, parseRecord } from './chain.ts';
import { type LogLine, logLines } from './log_files.ts';
import { MAX_UNSIGNED_MS, MAX_UNSIGNED_RECORDS } from './log_writer.ts';

const MAX_PROBLEMS = 100;

type ProblemKind =
  'changed' | 'missing' | 'misplaced' | 'unreadable' | 'cut off' | 'not signed' | 'wrong head';

export interface Problem {
  readonly kind: ProblemKind;
  readonly file: string;
  readonly line: number;
  readonly message: string;
}

export interface RecordPosition {
  readonly sequence: number;
  readonly time: string;
}

interface IntactRange {
  readonly from: RecordPosition;
  to: RecordPosition;
}

export interface VerifyResult {
  readonly sound: boolean;
  readonly records: number;
  /** Ranges of consecutive records with no problem between them. */
  readonly stretches: readonly IntactRange[];
  readonly problems: readonly Problem[];
  readonly problemCount: number;
  /** The chain head, which the operator should store elsewhere. Undefined if the log has no records. */
  readonly head: string | undefined;
  /** The newest record covered by a valid signature. Set only if a key was supplied. */
  readonly signedUpTo: RecordPosition | undefined;
  /**
   * Whether the log ends with a clean shutdown. If not, the node is running, it crashed, or the log was
   * truncated.
   */
  readonly endsWithStop: boolean;
}

export interface VerifyOptions {
  /** Public keys for verifying signatures. Without any, signatures are not checked. */
  readonly keys?: readonly HeadVerifier[] | undefined;
  /** Previously saved heads that the log must contain. */
  readonly heads?: readonly ChainedRecord[] | undefined;
}

/** @throws DiskError */
export async function verifyLog(
  disk: Disk,
  directory: string,
  options: VerifyOptions = {},
): Promise<VerifyResult> {
  const verification = new LogVerifier(options);
  for await (const lines of logLines(disk, directory)) for (const line of lines) verification.checkLine(line);
  return verification.end();
}

class LogVerifier {
  readonly #options: VerifyOptions;
  readonly #problems: Problem[] = [];
  #problemCount = 0;
  readonly #intactRanges: IntactRange[] = [];
  #isBroken = true;
  #records = 0;
  #last: ChainedRecord | undefined;
  #lastPosition: RecordPosition | undefined;
  #lastLine: Pick<LogLine, 'file' | 'line'> = { file: 'audit-001.jsonl', line: 0 };
  #lastEvent = '';
  /** The sequence number just before the first remaining record, or 0 if none was removed. */
  #baseSequence = 0;
  #firstLine: Pick<LogLine, 'file' | 'line'> | undefined;
  /** The last record of each removed file, and the record that reports the removal. */
  readonly #removals = new Map<number, number>();
  readonly #unknownKeys = new Set<string | undefined>();
  #signedUpTo: RecordPosition | undefined;
  #unsigned = 0;
  #unsignedSince: RecordPosition | undefined;
  readonly #seenHeads = new Set<string>();

  constructor(options: VerifyOptions) {
    this.#options = options;
  }

  checkLine(line: LogLine): void {
    const record = line.isComplete ? parseRecord(line.bytes) : undefined;
    if (record === undefined) {
      const after = this.#last === undefined ? '' : ` after record ${this.#last.sequence}`;
      if (line.isComplete) this.#reportProblem('unreadable', line, `the line${after} is not a valid record`);
      else
        this.#reportProblem(
          'cut off',
          line,
          `the line${after} is truncated: the node crashed or the file was modified`,
        );
      this.#lastLine = line;
      return;
    }
    const event = eventOf(line.bytes);
    const previous = event === 'file' ? stringField(line.bytes, 'previous') : undefined;
    if (this.#last === undefined) this.#checkFirstRecord(record, line, previous);
    else this.#checkChainLink(record, line, this.#last, previous);
    this.#advance(record, line, event);
  }

  end(): VerifyResult {
    const { keys = [], heads = [] } = this.#options;
    // The node signs a removal at once, so an unsigned one proves nothing.
    const trustedUpTo = keys.length > 0 ? (this.#signedUpTo?.sequence ?? 0) : Number.MAX_SAFE_INTEGER;
    const removedAt = this.#removals.get(this.#baseSequence) ?? Number.POSITIVE_INFINITY;
    if (this.#baseSequence > 0 && removedAt > trustedUpTo && this.#firstLine !== undefined) {
      const message = `records 1 to ${this.#baseSequence} are missing, and the log has no record of their removal`;
      this.#reportProblem('missing', this.#firstLine, message);
    }
    if (keys.length > 0) this.#checkUnsignedEnd();
    for (const head of heads) this.#checkSavedHead(head);
    return {
      sound: this.#problemCount === 0,
      records: this.#records,
      stretches: this.#intactRanges,
      problems: this.#problems,
      problemCount: this.#problemCount,
      head: this.#last === undefined ? undefined : headText(this.#last),
      signedUpTo: this.#signedUpTo,
      endsWithStop: this.#lastEvent === 'stop',
    };
  }

  /** Checks the first remaining record, which must contain the hash of its predecessor. */
  #checkFirstRecord(record: ChainedRecord, line: LogLine, previous: string | undefined): void {
    this.#baseSequence = record.sequence - 1;
    this.#firstLine = line;
    if (previous === undefined)
      this.#reportProblem('missing', line, 'the log does not begin with a file header record');
    else if (expectedLineHash(previous, line.bytes) !== record.hash)
      this.#reportProblem('changed', line, `record ${record.sequence} was changed`);
    else if (record.sequence === 1 && previous !== FIRST_HASH)
      this.#reportProblem('changed', line, 'record 1 does not start the hash chain');
  }

  #checkChainLink(
    record: ChainedRecord,
    line: LogLine,
    last: ChainedRecord,
    previous: string | undefined,
  ): void {
    const { sequence } = record;
    const next = last.sequence + 1;
    if (sequence > next) {
      const what = sequence === next + 1 ? `record ${next} is` : `records ${next} to ${sequence - 1} are`;
      this.#reportProblem('missing', line, `${what} missing before record ${sequence}`);
    } else if (sequence < next)
      this.#reportProblem(
        'misplaced',
        line,
        `record ${sequence} follows record ${last.sequence}: out of sequence`,
      );
    else if (expectedLineHash(last.hash, line.bytes) !== record.hash || (previous ?? last.hash) !== last.hash)
      this.#reportProblem(
        'changed',
        line,
        `hash chain mismatch: record ${sequence} was changed, or record ${last.sequence} and its hash were`,
      );
  }

  #advance(record: ChainedRecord, line: LogLine, event: string): void {
    const position = { sequence: record.sequence, time: stringField(line.bytes, 'time') ?? '' };
    if (event !== 'head' || !this.#checkSignature(line, position)) {
      this.#unsignedSince ??= position;
      this.#unsigned++;
    }
    if (event === 'removed') {
      const last = Number(/"last":(\d+)/.exec(line.bytes.toString('latin1'))?.[1]);
      if (!this.#removals.has(last)) this.#removals.set(last, record.sequence);
    }
    for (const head of this.#options.heads ?? [])
      if (head.sequence === record.sequence && head.hash === record.hash) this.#seenHeads.add(headText(head));
    const range = this.#intactRanges.at(-1);
    if (range !== undefined && !this.#isBroken) range.to = position;
    else if (this.#intactRanges.length <= MAX_PROBLEMS)
      this.#intactRanges.push({ from: position, to: position });
    this.#isBroken = false;
    this.#records++;
    this.#last = record;
    this.#lastPosition = position;
    this.#lastLine = { file: line.file, line: line.line };
    if (event !== 'head') this.#lastEvent = event;
  }

  /**
   * Verifies a signature record. It covers the preceding record and, through the hash chain, all earlier
   * ones.
   */
  #checkSignature(line: LogLine, position: RecordPosition): boolean {
    const name = stringField(line.bytes, 'key');
    const { keys = [] } = this.#options;
    const key = keys.find(({ keyName }) => keyName === name);
    if (key === undefined) {
      if (keys.length > 0 && !this.#unknownKeys.has(name))
        this.#reportProblem(
          'not signed',
          line,
          `record ${position.sequence} is signed with key ${name}, which was not provided`,
        );
      if (this.#unknownKeys.size < MAX_PROBLEMS) this.#unknownKeys.add(name);
      return false;
    }
    const signature = stringField(line.bytes, 'signature') ?? '';
    const last = this.#last;
    if (
      last === undefined ||
      stringField(line.bytes, 'head') !== headText(last) ||
      !key.verifySignature(last, signature)
    ) {
      this.#reportProblem('not signed', line, `invalid signature in record ${position.sequence}`);
      return false;
    }
    this.#checkUnsignedRun(line);
    this.#signedUpTo = this.#lastPosition;
    this.#unsigned = 0;
    this.#unsignedSince = undefined;
    return true;
  }

  /**
   * Reports an overlong run of unsigned records. Nodes sign often, so an attacker may have forged the run
   * while the node was down, to have it signed on restart.
   */
  #checkUnsignedRun(line: Pick<LogLine, 'file' | 'line'>): void {
    const [since, last] = [this.#unsignedSince, this.#lastPosition];
    if (since === undefined || last === undefined) return;
    const lastedMs = Date.parse(last.time) - Date.parse(since.time);
    if (this.#unsigned <= 2 * MAX_UNSIGNED_RECORDS && lastedMs <= 2 * MAX_UNSIGNED_MS) return;
    const message = `records ${since.sequence} to ${last.sequence} (since ${since.time}) were not signed in time and may be forged`;
    this.#reportProblem('not signed', line, message);
  }

  /** A node signs a new log at once, and again when it stops. Only a log in use has an unsigned end. */
  #checkUnsignedEnd(): void {
    // The signatures of an unknown key are reported already.
    if (this.#unknownKeys.size > 0) return;
    if (this.#signedUpTo === undefined)
      this.#reportProblem('not signed', this.#lastLine, 'the log is not signed');
    else if (this.#lastEvent === 'stop' && this.#unsigned > 0)
      this.#reportProblem('not signed', this.#lastLine, 'the log ends with an unsigned stop record');
    else this.#checkUnsignedRun(this.#lastLine);
  }

  #checkSavedHead(head: ChainedRecord): void {
    if (this.#seenHeads.has(headText(head))) return;
    const last = this.#last?.sequence ?? 0;
    if (head.sequence > last)
      this.#reportProblem(
        'cut off',
        this.#lastLine,
        `the log is truncated: it ends at record ${last}, but the saved head is record ${head.sequence}`,
      );
    else if (head.sequence <= this.#baseSequence)
      this.#reportProblem(
        'wrong head',
        this.#lastLine,
        `record ${head.sequence} is no longer retained: use a newer head`,
      );
    else
      this.#reportProblem(
        'wrong head',
        this.#lastLine,
        `record ${head.sequence} does not match the saved head hash`,
      );
  }

  #reportProblem(kind: ProblemKind, { file, line }: Pick<LogLine, 'file' | 'line'>, message: string): void {
    this.#isBroken = true;
    this.#problemCount++;
    if (this.#problems.length < MAX_PROBLEMS) this.#problems.push({ kind, file, line, message });
  }
}

/**
 * Extracts a string field without parsing JSON. The log's own fields precede user-supplied text and contain
 * no escapes.
 */
function stringField(bytes: Buffer, name: string): string | undefined {
  return new RegExp(`"${name}":"([^"]*)"`).exec(bytes.toString('latin1'))?.[1];
}

const eventOf = (bytes: Buffer): string =>
  /^\{"sequence":\d+,"time":"[^"]*","event":"([a-z]+)"/.exec(bytes.toString('latin1', 0, 128))?.[1] ?? '';
