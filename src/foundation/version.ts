/** The package version. test/foundation/version.test.ts checks that it matches package.json. */
export const VERSION = '0.9.0';
