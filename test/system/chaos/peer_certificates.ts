/**
 * Issues peer certificates for a chaos round. Each names the node's host, because a joining node has no ID
 * yet.
 */
import type { TestCertificates } from '../../support/certificates.ts';
import type { Addresses } from './network.ts';

export class PeerCertificates {
  readonly #certificates: TestCertificates;

  constructor(certificates: TestCertificates) {
    this.#certificates = certificates;
    process.on('exit', () => this.#certificates.remove());
  }

  /** Issues a certificate for a node and returns its TLS settings as environment variables. */
  async environment(slot: number, { peerAdvertise }: Addresses): Promise<NodeJS.ProcessEnv> {
    const host = peerAdvertise.slice(0, peerAdvertise.lastIndexOf(':'));
    const made = await this.#certificates.issue(`slot-${slot}`, {
      usage: 'node',
      hosts: [host],
      uris: ['kvorum://main'],
    });
    return {
      KVORUM_PEER_TLS_CERT_FILE: made.certificate,
      KVORUM_PEER_TLS_KEY_FILE: made.key,
      KVORUM_PEER_TLS_TRUSTED_CA_FILE: this.#certificates.ca.certificate,
    };
  }
}
