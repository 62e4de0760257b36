/** Runs the scenarios with Node.js for 64-bit ARM, under QEMU. */
// needs: qemu-aarch64, mmdebstrap, libraries-arm64, node-arm64
import { requireBinaries } from '../../support/binaries.ts';
import { test } from '../../support/suite.ts';
import { armOf, testScenarios } from './systems.ts';

const found = requireBinaries(['qemu-aarch64', 'libraries-arm64', 'node-arm64']);
if (found !== undefined) testScenarios(armOf(found));

test.run();
