/**
 * Sends one HTTP request, and parses the XML of S3 listings and errors. `fetch` is not used, because it
 * cannot be given certificate authorities.
 */
import { request as httpRequest, type IncomingMessage } from 'node:http';
import { request as httpsRequest } from 'node:https';
import { AwsV4Signer } from 'aws4fetch';
import { KvError, messageOf } from '../../foundation/errors.ts';
import type { Timers } from '../../foundation/ports.ts';
import { type ArchiveObject, OF_TARGET } from '../archive/archive_target.ts';

const UPLOAD_PIECE_BYTES = 256 * 1024;

export interface HttpRequest {
  readonly method: string;
  readonly url: URL;
  readonly headers: Readonly<Record<string, string>>;
  readonly body?: Uint8Array | undefined;
  /** The longest time in which no part of either body is transferred. */
  readonly timeoutMs: number;
}

export interface HttpResponse {
  readonly status: number;
  readonly bytes: Buffer;
}

export interface S3Credentials {
  readonly accessKeyId: string;
  readonly secretAccessKey: string;
  readonly sessionToken?: string;
  /** The wall-clock expiry time, or undefined if the credentials do not expire. */
  readonly expiresMs?: number | undefined;
}

/** Adds an AWS Signature Version 4. For S3, the body's hash must be among the headers. */
export async function signRequest(
  request: HttpRequest,
  credentials: S3Credentials,
  { nowMs, ...scope }: { readonly service: string; readonly region: string; readonly nowMs: number },
): Promise<HttpRequest> {
  const { url, headers } = await new AwsV4Signer({
    ...credentials,
    ...scope,
    ...request,
    url: request.url.toString(),
    body: request.body ?? null,
    datetime: new Date(nowMs).toISOString().replace(/[:-]|\.\d{3}/g, ''),
  }).sign();
  return { ...request, url, headers: Object.fromEntries(headers) };
}

/**
 * Follows no redirect.
 * @throws Error if the transfer is stuck, or if the signal aborts
 */
export async function exchange(
  { method, url, headers, body, timeoutMs }: HttpRequest,
  {
    timers,
    ca,
    signal,
  }: { readonly timers: Timers; readonly ca: string | undefined; readonly signal: AbortSignal },
): Promise<HttpResponse> {
  signal.throwIfAborted();
  const trust = ca === undefined ? {} : { ca, allowPartialTrustChain: true };
  const send = url.protocol === 'https:' ? httpsRequest : httpRequest;
  const length = body === undefined ? {} : { 'content-length': String(body.length) };
  const request = send(url, { method, headers: { 'user-agent': 'kvorum', ...length, ...headers }, ...trust });
  const stop = (): void => void request.destroy(new Error('request timed out'));
  let timer = timers.after(timeoutMs, stop);
  let isOver = false;
  const progressed = (): void => {
    timer.cancel();
    if (!isOver) timer = timers.after(timeoutMs, stop);
  };
  const upload = (rest: Uint8Array | undefined): void => {
    progressed();
    if (rest === undefined || rest.length <= UPLOAD_PIECE_BYTES) return void request.end(rest);
    request.write(rest.subarray(0, UPLOAD_PIECE_BYTES), (error) => {
      if (!error && !isOver) upload(rest.subarray(UPLOAD_PIECE_BYTES));
    });
  };
  const download = async (response: IncomingMessage): Promise<HttpResponse> => {
    const chunks: Buffer[] = [];
    for await (const chunk of response) {
      chunks.push(chunk);
      progressed();
    }
    return { status: response.statusCode ?? 0, bytes: Buffer.concat(chunks) };
  };
  signal.addEventListener('abort', stop);
  try {
    return await new Promise((resolve, reject) => {
      request.on('error', reject).on('response', (response) => download(response).then(resolve, reject));
      upload(body);
    });
  } catch (cause) {
    const { code = '' } = cause as NodeJS.ErrnoException;
    const hint = /SELF_SIGNED|^UNABLE_TO_/.test(code) ? '; set AWS_CA_BUNDLE to its CA certificate' : '';
    // The error for a host with several addresses has a code, but no message.
    throw new Error(`${messageOf(cause) || code}${hint}`, { cause });
  } finally {
    isOver = true;
    timer.cancel();
    signal.removeEventListener('abort', stop);
    // A store may answer before it has read the body.
    if (!request.writableFinished) request.destroy();
  }
}

interface ListedPage {
  readonly objects: readonly ArchiveObject[];
  /** The continuation token, or undefined on the last page. */
  readonly next: string | undefined;
}

const ENTITIES: Readonly<Record<string, string>> = { amp: '&', lt: '<', gt: '>', quot: '"', apos: "'" };

/** Error codes of transient failures that come with a status below 500. */
const TRANSIENT_CODES =
  /^(RequestTimeout|IncompleteBody|BadDigest|XAmzContentSHA256Mismatch|OperationAborted|SlowDown|Throttl|RequestLimitExceeded)/;
/** Error codes for credentials that have expired or were rotated. */
const STALE_CREDENTIALS_CODES = /^(ExpiredToken|TokenRefreshRequired|InvalidToken|InvalidAccessKeyId)$/;

export const hasStaleCredentials = (xml: string): boolean =>
  STALE_CREDENTIALS_CODES.test(elementText(xml, 'Code') ?? '');

/** Returns the text of the first element named `tag`, or undefined if there is none. */
export const elementText = (xml: string, tag: string): string | undefined =>
  new RegExp(`<${tag}>([^<]*)</${tag}>`)
    .exec(xml)?.[1]
    ?.replace(/&(?:#(\d+)|#x([0-9a-f]+)|(\w+));/gi, (whole, decimal, hex, name) => {
      if (name !== undefined) return ENTITIES[name] ?? whole;
      const code = decimal === undefined ? Number.parseInt(hex, 16) : Number(decimal);
      return code <= 0x10ffff ? String.fromCodePoint(code) : whole;
    });

/**
 * Parses one page of a listing and strips `root` from the names.
 * @param sentToken The continuation token of the request.
 * @throws KvError PROTOCOL if the XML is not a whole listing, or does not lead to its next page
 */
export function parseListing(xml: string, root: string, sentToken: string): ListedPage {
  if (!/<\/ListBucketResult\s*>|<ListBucketResult[^>]*\/>/.test(xml))
    throw new KvError('PROTOCOL', 'the object store returned no listing');
  const objects: ArchiveObject[] = [];
  for (const [, item = ''] of xml.matchAll(/<Contents>([\s\S]*?)<\/Contents>/g)) {
    const key = elementText(item, 'Key') ?? '';
    const modifiedMs = Date.parse(elementText(item, 'LastModified') ?? '');
    if (key.startsWith(root))
      objects.push({
        name: key.slice(root.length),
        sizeBytes: Number(elementText(item, 'Size') ?? 0),
        modifiedMs: Number.isNaN(modifiedMs) ? 0 : modifiedMs,
      });
  }
  if (elementText(xml, 'IsTruncated') !== 'true') return { objects, next: undefined };
  const next = elementText(xml, 'NextContinuationToken');
  if (!next || next === sentToken)
    throw new KvError(
      'PROTOCOL',
      'the object store truncated a listing and gave no new continuation token: it must support ListObjectsV2',
      { details: OF_TARGET },
    );
  return { objects, next };
}

/** Converts an S3 error response to a KvError with an actionable message. */
export function s3Error(what: string, status: number, xml: string, region: string): KvError {
  const code = elementText(xml, 'Code') ?? '';
  const summary = `${status}${code === '' ? '' : ` ${code}`}${elementText(xml, 'Message') === undefined ? '' : `: ${elementText(xml, 'Message')}`}`;
  const message = `${what}: the object store answered ${summary}`;
  const options = { details: OF_TARGET };
  if (code === 'NoSuchBucket') return new KvError('NOT_FOUND', `${message}; create the bucket first`);
  if (code === 'QuotaExceeded' || status === 507) return new KvError('NO_SPACE', message, options);
  if (status === 301 || status === 307 || code === 'AuthorizationHeaderMalformed')
    return new KvError('CONFIG_INVALID', `${message}; is the region ${region} right (AWS_REGION)?`, options);
  // 501 means that the store lacks a feature.
  if (status === 408 || status === 429 || (status >= 500 && status !== 501) || TRANSIENT_CODES.test(code))
    return new KvError('UNAVAILABLE', message, options);
  if (status === 401 || status === 403 || hasStaleCredentials(xml) || /ObjectLocked|WORM/.test(summary))
    return new KvError('PERMISSION_DENIED', message, options);
  return new KvError('INVALID_ARGUMENT', message);
}
