/** Declares @keyv/test-suite's tests to vitest, which keyv_suite.slow.test.ts starts. */
import keyvSuite, { keyvIteratorTests } from '@keyv/test-suite';
import { Keyv } from 'keyv';
import * as vitest from 'vitest';
import { open } from '../../../src/index.ts';
import { KvorumKeyv } from '../../../src/layers/adapters/keyv.ts';

const store = await open({ memory: true });
vitest.afterAll(() => store.close());
for (const declare of [keyvSuite, keyvIteratorTests]) declare(vitest, Keyv, () => new KvorumKeyv(store));
