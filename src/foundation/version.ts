/** The package version. test/foundation/version.test.ts checks that it matches package.json. */
export const VERSION = '0.10.0';

/** Compares two versions such as `1.2.3`. Returns false if the first part that differs is not a number. */
export function isLater(release: string, than: string): boolean {
  const [a, b] = [release, than].map((text) => text.split('.').map((part) => Number.parseInt(part, 10)));
  const at = a!.findIndex((part, i) => part !== b![i]);
  return at >= 0 && a![at]! > b![at]!;
}
