/**
 * What a single node does before it logs a write that may wait: it deletes the expired keys that the write
 * would see, refuses a delete of too many keys, and proves that the data is readable.
 *
 * Invariant: later writes wait meanwhile (command_submitter.ts).
 */
import { KvError } from '../../foundation/errors.ts';
import { keyAfter, type MaybePromise, type ScanPage } from '../../foundation/record.ts';
import type { Command, DeleteOp } from '../../kv/model/command.ts';
import { tooManyDeletes } from '../../kv/txn_plan.ts';
import { TimeSlice } from '../../storage/time_slice.ts';
import type { ExpiryBacklog } from '../background/expiry.ts';
import type { Replica } from '../replication/replica.ts';

const PAGE = { reverse: false, keysOnly: true, limit: 1_024, maxBytes: 1024 * 1024 };

/** Returns true unless each unconditional range delete is known to cover at most one page of keys. */
export function mayDeleteTooMany(replica: Replica, command: Command): boolean {
  return unconditionalDeletes(command).some(({ key, end }) => {
    const page = readPage(replica, key, end, replica.stateMachine.revision);
    // `preflight` reads the page again, and reports its error.
    if (page instanceof Promise) page.catch(() => undefined);
    return page instanceof Promise || page.more;
  });
}

/**
 * REQUIRES: earlier writes are proposed, and `command` refers to no caller's buffers.
 * @throws KvError REQUEST_TOO_LARGE, CORRUPT
 */
export async function preflight(replica: Replica, expiry: ExpiryBacklog, command: Command): Promise<void> {
  const { engine, stateMachine, proposals, config } = replica;
  if (expiry.backlog !== undefined) {
    const { keys, ranges } = stateMachine.reads(command);
    await (ranges.length > 0 ? expiry.backlog : expiry.expireIfDue([...keys]));
    replica.checkOpen();
  }
  // Apply would hold the event loop while it finds the same. A count proves nothing while earlier writes are
  // pending, and they have usually ended by the second.
  for (let counts = 0; counts < 2; counts++) {
    const isSettled = !proposals.pending;
    if (!(await deletesTooMany(replica, command))) break;
    const { code, message } = tooManyDeletes(config.limits);
    if (isSettled) throw new KvError(code, message);
  }
  await engine.checkReadable(stateMachine.reads(command));
}

/** A write with a session may be the retry of one that succeeded, so only apply can refuse it. */
function unconditionalDeletes(command: Command): DeleteOp[] {
  if (command.type !== 'txn' || command.compares.length > 0 || command.id.session !== 0) return [];
  return command.success.filter((one): one is DeleteOp => one.type === 'delete' && one.end !== undefined);
}

async function deletesTooMany(replica: Replica, command: Command): Promise<boolean> {
  const { revision } = replica.stateMachine;
  const slice = new TimeSlice(replica.ports);
  let keysLeft = replica.config.limits.maxDeleteRangeKeys;
  for (const { key, end } of unconditionalDeletes(command)) {
    for (let from: Uint8Array | undefined = key; from !== undefined; await slice.yieldToIo()) {
      replica.checkOpen();
      const reading = readPage(replica, from, end, revision);
      // Avoid awaiting a synchronous result: its records are valid only in this turn.
      const { records, more }: ScanPage = reading instanceof Promise ? await reading : reading;
      keysLeft -= records.length;
      if (keysLeft < 0) return true;
      from = more ? keyAfter(records.at(-1)!.key) : undefined;
    }
  }
  return false;
}

function readPage(
  { engine }: Replica,
  start: Uint8Array,
  end: Uint8Array | undefined,
  revision: number,
): MaybePromise<ScanPage> {
  return engine.scan({ ...PAGE, start, end, revision });
}
