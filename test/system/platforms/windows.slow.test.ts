/** Runs the scenarios with Node.js for Windows, under Wine. */
// needs: wine, node-windows
import { requireBinaries } from '../../support/binaries.ts';
import { test } from '../../support/suite.ts';
import { testScenarios, windowsOf } from './systems.ts';

const found = requireBinaries(['wine', 'node-windows']);
if (found !== undefined) testScenarios(windowsOf(found));

test.run();
