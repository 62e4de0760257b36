/**
 * Rate limit settings per user and per address (service/limits/caller_rates.ts,
 * service/limits/failed_logins.ts). Each node enforces them independently.
 */
import * as z from 'zod';

const limit = (defaultValue: number, description: string) =>
  z.number().int().min(0).max(10_000_000).default(defaultValue).describe(description);

export const rates = z.strictObject({
  userRequestsPerSecond: limit(0, 'Requests a second of one user at this node. 0: any number.'),
  addressRequestsPerSecond: limit(
    0,
    'Requests a second from one remote address (of IPv6: from one network of 64 bits) at this node. 0: any number.',
  ),
  failedLoginsPerMinute: limit(
    10,
    'Failed logins a minute of one user name from one address. Past it each failure doubles the wait, up to 5 minutes; a success ends it. 0: any number.',
  ),
  addressFailedLoginsPerMinute: limit(
    100,
    'Failed logins a minute of all user names from one address. Users who have logged in from there before are not held up. 0: any number.',
  ),
});
