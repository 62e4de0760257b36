/** The reason why a command is rejected. It is the same on every node. */
import type { ErrorCode } from '../../foundation/errors.ts';

export interface Refusal {
  readonly code: ErrorCode;
  readonly message: string;
}
