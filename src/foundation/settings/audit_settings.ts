/** Settings of the audit log (docs/audit.md): what is recorded, where, and how much of it is kept. */
import * as z from 'zod';

const KIB = 1024;
const MIB = 1024 * KIB;
const GIB = 1024 * MIB;

const integerSetting = (from: number, to: number, defaultValue: number, description: string) =>
  z.number().int().min(from).max(to).describe(description).default(defaultValue);
const yesNoSetting = (description: string) => z.enum(['no', 'yes']).default('no').describe(description);

export const auditSettings = z.strictObject({
  directory: z
    .string()
    .min(1)
    .optional()
    .describe('Folder of the audit log, of this node alone. Without it there is no audit log.'),
  reads: yesNoSetting(
    'Whether reads and watches are recorded as well. Writes, logins, administration and denials always are.',
  ),
  required: yesNoSetting(
    'Whether calls fail with `UNAVAILABLE` while the audit log cannot be written. With `no` they go on, and the log says later how many it lacks.',
  ),
  signKeyFile: z
    .string()
    .min(1)
    .optional()
    .describe(
      'Private key in PEM, EC or Ed25519, that signs the log now and then: whoever does not have it cannot make the log anew.',
    ),
  bufferBytes: integerSetting(
    64 * KIB,
    GIB,
    16 * MIB,
    'Records that wait in memory for a slow or full disk.',
  ),
  fileSizeBytes: integerSetting(
    64 * KIB,
    16 * GIB,
    64 * MIB,
    'A file that has grown to this size is followed by another; each day (UTC) begins one, too.',
  ),
  maxFiles: integerSetting(0, 1_000_000, 0, 'Files that are kept; older ones are removed. 0: any number.'),
  maxDays: integerSetting(0, 36_600, 0, 'Days after which a file is removed. 0: never.'),
  maxTotalBytes: integerSetting(
    0,
    Number.MAX_SAFE_INTEGER,
    16 * GIB,
    'Size of all files together, past which the oldest are removed. 0: any size.',
  ),
});

export type AuditSettings = z.infer<typeof auditSettings>;
