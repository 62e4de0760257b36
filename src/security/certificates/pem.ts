/**
 * Encodes and parses PEM, the text format for certificates, keys and revocation lists. A file may hold
 * several blocks.
 */

const LINE = /.{1,64}/g;
const BLOCK = /-----BEGIN ([A-Z0-9 ]{1,64})-----([A-Za-z0-9+/=\s]*)-----END \1-----/g;

export interface PemBlock {
  /** `CERTIFICATE`, `X509 CRL`, `PRIVATE KEY`, ... */
  readonly label: string;
  /** The normalized PEM text of this block only. */
  readonly pem: string;
  readonly der: Buffer;
}

export function pemOf(label: string, der: Uint8Array): string {
  const base64 = Buffer.from(der).toString('base64');
  return `-----BEGIN ${label}-----\n${base64.match(LINE)?.join('\n') ?? ''}\n-----END ${label}-----\n`;
}

/**
 * Splits text into PEM blocks, ignoring anything between them. `node:tls` needs this because it reads only
 * the first revocation list in a string.
 */
export function pemBlocks(text: string): PemBlock[] {
  return [...text.matchAll(BLOCK)].map(([, label = '', base64 = '']) => {
    const der = Buffer.from(base64, 'base64');
    return { label, pem: pemOf(label, der), der };
  });
}
