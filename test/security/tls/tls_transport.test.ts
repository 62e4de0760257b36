/** Runs the transport conformance suite over TLS. */
import { testCertificates } from '../../support/certificates.ts';
import { test } from '../../support/suite.ts';
import { transportConformance } from '../../transports/conformance.ts';
import { tcpHarness } from '../../transports/tcp_harness.ts';
import { closeCredentials, tlsSockets } from './tls_lab.ts';

const certificates = await testCertificates();
const sharedCertificate = await certificates.issue('shared', {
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
