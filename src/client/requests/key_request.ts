/**
 * The request of a get.
 *
 * It is a class because V8 may decide, after a burst of calls in flight, to allocate all later objects of a
 * literal in the old generation. Their garbage then causes several full collections a second.
 */
import type { GetRequest, ReadOptions } from '../../wire/messages/messages.ts';

export class KeyRequest implements GetRequest {
  readonly key: Uint8Array;
  readonly level: ReadOptions['level'];
  readonly minRevision: number;
  readonly revision: number;
  readonly atTimeMs: number | undefined;

  constructor(key: Uint8Array, options: ReadOptions) {
    this.key = key;
    this.level = options.level;
    this.minRevision = options.minRevision;
    this.revision = options.revision;
    this.atTimeMs = options.atTimeMs;
  }
}
