/**
 * Generates test certificates in a temporary directory: a CA, node, server and client certificates, and a
 * revocation list.
 */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import {
  type CertificateAndKey,
  type CertificateOptions,
  issueCertificate,
  makeAuthority,
} from '../../src/cli/certificates/authority.ts';
import { issueRevocationList } from '../../src/cli/certificates/revocation.ts';

/** Paths of a certificate and its key. */
export interface CertificateFiles extends CertificateAndKey {
  readonly certificate: string;
  readonly key: string;
}

export interface TestCertificates {
  readonly directory: string;
  readonly ca: CertificateFiles;
  /** Valid for localhost, 127.0.0.1, ::1 and the URI kvorum://main/1. */
  readonly node: CertificateFiles;
  readonly server: CertificateFiles;
  /** The client certificate of user ann. */
  readonly client: CertificateFiles;
  /** The client certificate of user bob, which is on the revocation list. */
  readonly revoked: CertificateFiles;
  readonly revocationList: string;
  /**
   * Issues another certificate from the same CA and writes `NAME.pem` and `NAME-key.pem`. For an expired
   * certificate, pass a past `nowMs` and a small `days`.
   */
  issue(name: string, options: Partial<CertificateOptions>): Promise<CertificateFiles>;
  remove(): void;
}

const HOSTS = ['localhost', '127.0.0.1', '::1'];

export async function testCertificates(cluster = 'main'): Promise<TestCertificates> {
  const nowMs = Date.now();
  const directory = mkdtempSync(join(tmpdir(), 'kvorum-certificates-'));
  const saved = (name: string, made: CertificateAndKey): CertificateFiles => {
    const [certificate, key] = [join(directory, `${name}.pem`), join(directory, `${name}-key.pem`)];
    writeFileSync(certificate, made.certificatePem);
    writeFileSync(key, made.keyPem, { mode: 0o600 });
    return { certificate, key, ...made };
  };
  // Backdate the CA so that it can issue certificates that have already expired.
  const ca = saved('ca', await makeAuthority({ name: 'test authority', nowMs: nowMs - 365 * 86_400_000 }));
  const issue = async (name: string, options: Partial<CertificateOptions>): Promise<CertificateFiles> =>
    saved(name, await issueCertificate(ca, { commonName: name, usage: 'client', nowMs, ...options }));
  const revoked = await issue('bob', {});
  const revocationList = join(directory, 'revoked.pem');
  writeFileSync(revocationList, await issueRevocationList(ca, [revoked.certificatePem], { nowMs }));
  return {
    directory,
    ca,
    node: await issue('node-1', { usage: 'node', hosts: HOSTS, uris: [`kvorum://${cluster}/1`] }),
    server: await issue('server', { usage: 'server', hosts: HOSTS }),
    client: await issue('ann', {}),
    revoked,
    revocationList,
    issue,
    remove: () => rmSync(directory, { recursive: true, force: true }),
  };
}
