/** Runs the transport conformance suite over TLS. */
import { testCertificates } from '../certificates.ts';
import { test } from '../suite.ts';
import { transportConformance } from './conformance.ts';
import { tcpHarness } from './tcp_harness.ts';
import { closeCredentials, tlsSockets } from './tls_lab.ts';

const certificates = testCertificates();
const sharedCertificate = certificates.issue('shared', {
  usage: 'node',
  hosts: ['127.0.0.1'],
  uris: ['kvorum://main'],
});
test.after(() => {
  closeCredentials();
  certificates.remove();
});

transportConformance(test, (options) =>
  tcpHarness(options, () => tlsSockets(sharedCertificate, { ca: certificates.ca.certificate })),
);

test.run();
