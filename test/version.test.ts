/** Tests that the program reports the version in package.json. */
import { readFileSync } from 'node:fs';
import * as assert from 'uvu/assert';
import { VERSION } from '../src/foundation/version.ts';
import { test } from './suite.ts';

test('src/foundation/version.ts and package.json agree', () => {
  assert.is(VERSION, JSON.parse(readFileSync('package.json', 'utf8')).version);
});

test.run();
