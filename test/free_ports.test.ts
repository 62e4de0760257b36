/** Tests that two tests never get the same port. */
import { execFileSync } from 'node:child_process';
import * as assert from 'uvu/assert';
import { freePort, listenOn } from './free_ports.ts';
import { test } from './suite.ts';

test('refuses a port to another process when nobody listens on it yet', async () => {
  const port = await freePort();
  const program = `const { reservePorts } = await import('${new URL('./free_ports.js', import.meta.url).href}');
    console.log(await reservePorts([${port}]));`;
  const printed = execFileSync(process.execPath, ['--input-type=module', '-e', program], {
    encoding: 'utf8',
  });
  assert.is(printed, 'false\n');
  const server = await listenOn(port);
  assert.ok(server, 'its owner can listen on it');
  server.close();
});

test.run();
