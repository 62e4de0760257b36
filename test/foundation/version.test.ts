/** Tests that the program reports the version in package.json. */
import { readFileSync } from 'node:fs';
import * as assert from 'uvu/assert';
import { VERSION } from '../../src/foundation/version.ts';
import { test } from '../support/suite.ts';

test('the version constant matches package.json', () => {
  assert.is(VERSION, JSON.parse(readFileSync('package.json', 'utf8')).version);
});

test.run();
