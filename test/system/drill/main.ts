/**
 * An operations drill that replays a year's incidents in minutes, with real processes. Three nodes of the
 * previous release get a rolling upgrade, TLS and an audit log while clients place orders. Prometheus
 * watches them, and backups go to an object store. Then a prefix is deleted by mistake, and the cluster
 * loses its quorum.
 *
 * Invariant: every acknowledged order exists at the end.
 */
import { parseArgs } from 'node:util';
import { drill } from './drill.ts';
import { Report } from './report.ts';

const { values } = parseArgs({
  options: {
    small: { type: 'boolean', default: false },
    report: { type: 'string', default: 'drill.md' },
    help: { type: 'boolean' },
  },
});
if (values.help) {
  console.log('usage: npm run harness -- drill [--small] [--report drill.md]');
  process.exit(0);
}
const report = new Report((line) => console.log(line));
try {
  await drill(report, { small: values.small });
} catch {
  // The report already contains the error.
  process.exitCode = 1;
} finally {
  report.write(values.report);
}
console.log(`\nThe report: ${values.report}`);
console.log(`${report.passed} passed, ${report.failed} failed`);
process.exit();
