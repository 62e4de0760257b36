/**
 * Wraps uvu's `test` and `suite` so that any thrown value is printed. uvu expects an error's `details` to be
 * a string. It crashes on a KvError, whose `details` is an object, which loses the message and skips the
 * remaining tests. Also tells skip.ts which test is running.
 */
import { inspect } from 'node:util';
import { type Callback, type Context, type Test, suite as uvuSuite, test as uvuTest } from 'uvu';
import { reportingSkips } from './skip.ts';

function wrapTest(title: string, run: Callback): Callback {
  return async (context) => {
    try {
      await reportingSkips(title, () => run(context));
    } catch (error) {
      if (error instanceof Error && !('details' in error && typeof error.details === 'object')) throw error;
      throw new Error(`threw ${inspect(error, { depth: 4 })}`);
    }
  };
}

function wrapSuite(suite: Test): Test {
  return Object.assign((name: string, run: Callback) => suite(name, wrapTest(name, run)), suite);
}

export const test = wrapSuite(uvuTest);

export function suite(title: string): Test {
  return wrapSuite(uvuSuite<Context>(title));
}
