/**
 * A bare `node:tls` baseline that accepts clients with a certificate signed by the CA: `node tls_server.js
 * PORT CA CERTIFICATE KEY`.
 */
import { createServer } from 'node:tls';
import { readTlsFiles } from '../../src/security/tls/tls_files.ts';

const [, , port, caFile = '', certFile = '', keyFile = ''] = process.argv;

createServer({ ...readTlsFiles({ caFile, certFile, keyFile }).options, requestCert: true }, (socket) => {
  socket.resume();
}).listen(Number(port), '127.0.0.1');
