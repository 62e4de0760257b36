/** Tests that a data directory can move between systems. */
// needs: wine, node-windows, qemu-aarch64, mmdebstrap, libraries-arm64, node-arm64
import { requireBinaries } from '../../support/binaries.ts';
import { temporaryDirectory } from '../../support/processes.ts';
import { test } from '../../support/suite.ts';
import { armOf, run, SCENARIOS, windowsOf } from './systems.ts';

const found = requireBinaries(['wine', 'node-windows', 'qemu-aarch64', 'libraries-arm64', 'node-arm64']);
const systems = found && [
  { name: 'this system', node: [process.execPath], env: {} },
  windowsOf(found),
  armOf(found),
];

for (const [at, writer] of systems?.entries() ?? [])
  test(`a store that was written on ${writer.name} opens on the others, and comes back`, async () => {
    const cwd = temporaryDirectory();
    await run(writer, [SCENARIOS, 'write', 'data'], cwd);
    for (const reader of [...systems!.slice(at + 1), ...systems!.slice(0, at + 1)])
      await run(reader, [SCENARIOS, 'check', 'data'], cwd);
  });

test.run();
