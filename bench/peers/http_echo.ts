/**
 * A bare `node:http` baseline: `node http_echo.js PORT`. It responds to GET with 1 KiB, and to PUT with a few
 * bytes after reading the body.
 */
import { createServer } from 'node:http';
import { VALUE_BYTES } from '../harness/load.ts';

const value = Buffer.alloc(VALUE_BYTES, 'x');

createServer((request, response) => {
  request.resume();
  request.on('end', () => {
    const body = request.method === 'GET' ? value : '{"revision":1}';
    response.writeHead(200, { 'content-length': String(body.length) });
    response.end(body);
  });
}).listen(Number(process.argv[2]), '127.0.0.1');
