/**
 * Runs the smallest drill: an upgrade from the first release, TLS, alerts, a backup, a deleted prefix and
 * quorum loss. Every acknowledged order must survive.
 */
// needs: prometheus, weed
// waits: for nodes to start and to join, for scrapes, for the archive
import * as assert from 'uvu/assert';
import { requireBinaries } from '../../support/binaries.ts';
import { killAll } from '../../support/processes.ts';
import { test } from '../../support/suite.ts';
import { drill } from './drill.ts';
import { Report } from './report.ts';

test.after(killAll);

if (requireBinaries(['prometheus', 'weed']) !== undefined) {
  test('passes all eight steps of the short operations drill', async () => {
    const report = new Report(() => undefined);
    try {
      await drill(report, { small: true });
    } finally {
      if (report.failed > 0) console.log(report.text);
    }
    assert.is(report.passed, 8);
    assert.match(report.text, /^# Drill\n\nEverything went as it should\. 8 steps/);
  });
}

test.run();
