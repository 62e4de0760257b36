/** Measures the longest pause of the web console's page in each flow of its tests, on a large store. */
import { findBinary, skippedLine } from '../../test/support/binaries.ts';
import { longestPause } from '../harness/page_pauses.ts';
import type { BenchOptions, Emit } from '../harness/result.ts';

/** The flows page through this many keys, and as many records and jobs. */
const MIN_ROWS = 250;

export async function run(emit: Emit, options: BenchOptions): Promise<void> {
  // Loaded here, so that the browser's driver is not on the heap of the other benchmarks.
  const { BROWSER, closeBrowser, startConsoleNode, visit } = await import('../../test/console/browser.ts');
  const { fillStore, KEY_FLOWS } = await import('../../test/console/key_flows.ts');
  const { fillApplication, PANEL_FLOWS } = await import('../../test/console/panel_flows.ts');
  if (findBinary(BROWSER) === undefined) return options.log(skippedLine([BROWSER]));
  const [keys, records] = [Math.max(MIN_ROWS, options.largeKeys), Math.max(MIN_ROWS, options.keys)];
  const node = await startConsoleNode();
  try {
    await fillStore(node.store, keys);
    await fillApplication(node.store, records);
    let longestMs = 0;
    for (const [at, flow] of [...KEY_FLOWS, ...PANEL_FLOWS].entries())
      await visit(
        node.url,
        async (one) => {
          // The accessibility checks would be the longest pauses.
          const { ms, cause } = await longestPause(one.page, () =>
            flow.run({ ...one, check: async () => undefined }, node),
          );
          longestMs = Math.max(longestMs, ms);
          emit({
            peer: 'kvorum',
            case: `console pause, flow ${at + 1}`,
            cpuMs: ms,
            note: `${flow.title} (${cause})`,
          });
        },
        { reusesPage: true },
      );
    emit({
      peer: 'kvorum',
      case: 'console longest pause',
      cpuMs: longestMs,
      note: `${keys} keys, ${records} records and as many jobs`,
    });
  } finally {
    await closeBrowser().finally(() => node.stop());
  }
}
