/** Tests that two tests never get the same port. */
import { execFileSync } from 'node:child_process';
import * as assert from 'uvu/assert';
import { freePort, listenOn } from './free_ports.ts';
import { test } from './suite.ts';

test('does not give a reserved test port to another process before it is bound', async () => {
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
