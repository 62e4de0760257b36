/** Declares the tests of @keyv/test-suite, which are for Keyv 5, to vitest (keyv_suite.slow.test.ts). */
import keyvSuite, { keyvIteratorTests } from '@keyv/test-suite';
import { Keyv } from 'keyv-5';
import * as vitest from 'vitest';
import { open } from '../../../src/index.ts';
import { KvorumKeyv } from '../../../src/layers/adapters/keyv.ts';

const store = await open({ memory: true });
vitest.afterAll(() => store.close());
for (const declare of [keyvSuite, keyvIteratorTests])
  declare(vitest, Keyv as never, () => new KvorumKeyv(store));
