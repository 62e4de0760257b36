/** The command of a `write` call, for middleware. */
import { KvError } from '../foundation/errors.ts';
import type { Command } from '../kv/model/command.ts';
import { maxCommandItems } from '../wire/bytes/request_size.ts';
import { decodeCommand } from '../wire/commands/command_codec.ts';

/** Returns undefined for malformed bytes: the service rejects those with the reason. */
export function tryDecodeCommand(request: unknown, maxItems = maxCommandItems()): Command | undefined {
  if (!(request instanceof Uint8Array)) return undefined;
  try {
    return decodeCommand(request, 0, request.length, maxItems);
  } catch (error) {
    if (error instanceof KvError) return undefined;
    throw error;
  }
}

/** Decodes only if the pipeline has not done so. */
export function writtenCommand(call: {
  readonly request: unknown;
  readonly command?: Command | undefined;
}): Command | undefined {
  return call.command ?? tryDecodeCommand(call.request);
}
