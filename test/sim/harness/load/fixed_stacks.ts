/**
 * Replaces the stack that a worker sends with a job's failure. A real one names the program's folder, so a
 * seed would give another run in every checkout.
 */
import { wrapChannel } from '../../../../src/client/channel_wrappers.ts';
import type { CallByName, Channel } from '../../../../src/client/types/channel.ts';
import type { JobChange } from '../../../../src/layer_rules/queue/job_moves.ts';
import type { WorkRequest } from '../../../../src/layer_rules/queue/work_codec.ts';

const STACK = `Error${'\n    at a function of the handler'.repeat(10)}`;

function fixed(change: JobChange): JobChange {
  const { action } = change;
  if (action.type !== 'fail' || action.failure.stack === undefined) return change;
  return { ...change, action: { ...action, failure: { ...action.failure, stack: STACK } } };
}

export function withFixedStacks(channel: Channel): Channel {
  const call: CallByName = (name, args, options) => {
    if (name !== 'work') return channel.call!(name, args, options);
    const request = (args as readonly unknown[])[0] as WorkRequest;
    return Reflect.apply(channel.call!, channel, [
      name,
      [{ ...request, changes: request.changes.map(fixed) }],
      options,
    ]);
  };
  return wrapChannel(channel, { call });
}
