/**
 * Generates the dashboard JSON files in deploy/grafana/. Run `npm run dashboards` after changing these
 * sources. A test checks that the files are up to date.
 */
import { writeFileSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import { dashboardFiles } from './all_dashboards.ts';

// Resolves from build/deploy/grafana/source/ to the source tree.
const folder = new URL('../../../../deploy/grafana/', import.meta.url);

for (const [name, text] of dashboardFiles()) {
  const file = fileURLToPath(new URL(name, folder));
  writeFileSync(file, text);
  console.log(file);
}
