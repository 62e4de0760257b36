/** Result codes for authentication and authorization failures. */
const DENIALS: ReadonlySet<unknown> = new Set([
  'AUTH_FAILED',
  'PERMISSION_DENIED',
  'UNAUTHENTICATED',
  'USER_EMPTY',
]);

export const isDenial = (result: unknown): boolean => DENIALS.has(result);
