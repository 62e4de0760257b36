/**
 * `kvorum lease`: grants, revokes, renews and inspects leases. Lease IDs are hexadecimal, as in `etcdctl`.
 */
import type { Command } from 'commander';
import { KvError } from '../../foundation/errors.ts';
import { formatDuration, parseDurationMs } from '../../foundation/wording/durations.ts';
import { leaseFromText, leaseText } from '../../wire/commands/lease_codec.ts';
import { type GlobalOptions, withStore } from '../endpoints.ts';
import { displayBytes, EXIT_ABSENT, note, print, printJson } from '../terminal/output.ts';
import { onSignals } from '../terminal/signals.ts';
import { type KeyFlags, shownKey, shownTuple, TUPLE_OPTION } from './key_syntax.ts';

export function addLeaseCommands(program: Command): void {
  const globals = (): GlobalOptions => program.opts<GlobalOptions>();
  const lease = program
    .command('lease')
    .description('manage leases, which delete their keys when they expire')
    .addHelpText(
      'after',
      '\nExamples:\n  kvorum lease grant 30s\n  kvorum put session/7 alice --lease 32695410dcc0ca06\n  kvorum lease keep-alive 32695410dcc0ca06',
    );

  lease
    .command('grant')
    .description('grant a lease with a time to live (30s, 5m) and print its id')
    .argument('<ttl>')
    .option('--id <id>', 'lease id in hexadecimal (default: chosen by the store)')
    .addHelpText('after', '\nExample:\n  kvorum lease grant 30s')
    .action((ttl: string, flags: { id?: string }) =>
      withStore(globals(), async (store) => {
        const id = flags.id === undefined ? undefined : parseLeaseId(flags.id);
        const granted = await store.leases.grant({ ttlMs: parseDurationMs('TTL', ttl), id });
        if (globals().json) printJson({ lease: leaseText(granted.id), ttlMs: granted.ttlMs });
        else print(`${leaseText(granted.id)}`);
        note(`a lease of ${formatDuration(granted.ttlMs)}`);
      }),
    );

  lease
    .command('revoke')
    .description('revoke a lease and delete its keys')
    .argument('<id>')
    .addHelpText('after', '\nExample:\n  kvorum lease revoke 32695410dcc0ca06')
    .action((id: string) =>
      withStore(globals(), async (store) => {
        await store.leases.revoke(parseLeaseId(id));
        if (globals().json) printJson({ lease: leaseText(parseLeaseId(id)), revoked: true });
        else print(`lease ${leaseText(parseLeaseId(id))} revoked`);
      }),
    );

  lease
    .command('keep-alive')
    .description('renew a lease until Ctrl-C; exit status 1 when it is lost')
    .argument('<id>')
    .option('--once', 'renew the lease once and exit')
    .addHelpText('after', '\nExample:\n  kvorum lease keep-alive 32695410dcc0ca06')
    .action((id: string, flags: { once?: boolean }) =>
      withStore(globals(), async (store) => {
        const keepAlive = await store.leases.keepAlive(parseLeaseId(id));
        try {
          const printStatus = (): void => {
            if (globals().json) printJson({ lease: leaseText(keepAlive.id), ttlMs: keepAlive.ttlMs });
            else print(`lease ${leaseText(keepAlive.id)} is kept alive, ${keepAlive.ttlMs} ms at a time`);
          };
          if (flags.once === true) printStatus();
          else await waitForSignal(keepAlive.signal, printStatus);
        } finally {
          keepAlive.close();
        }
      }),
    );

  lease
    .command('ttl')
    .description('show the remaining time of a lease; exit status 2 if it does not exist')
    .argument('<id>')
    .option('--keys', 'also list the attached keys')
    .option(...TUPLE_OPTION)
    .addHelpText('after', '\nExample:\n  kvorum lease ttl 32695410dcc0ca06 --keys')
    .action((id: string, flags: KeyFlags & { keys?: boolean }) =>
      withStore(globals(), async (store) => {
        const found = await store.leases.timeToLive(parseLeaseId(id), { keys: flags.keys });
        if (found === undefined) {
          process.exitCode = EXIT_ABSENT;
          if (globals().json) printJson(null);
          else note(`no lease ${leaseText(parseLeaseId(id))}`);
          return;
        }
        const { ttlMs, remainingMs } = found;
        const keys = found.keys.map((key) => shownTuple(key, flags) ?? displayBytes(key));
        if (globals().json) {
          printJson({ lease: leaseText(found.id), ttlMs, remainingMs, ...(flags.keys ? { keys } : {}) });
          return;
        }
        print(`${remainingMs} ms left of ${ttlMs} ms`);
        for (const key of found.keys) print(shownKey(key, flags));
      }),
    );

  lease
    .command('list')
    .description('list all leases, oldest first')
    .addHelpText('after', '\nExample:\n  kvorum lease list')
    .action(() =>
      withStore(globals(), async (store) => {
        for (const id of await store.leases.list()) {
          if (globals().json) printJson({ lease: leaseText(id) });
          else print(leaseText(id));
        }
      }),
    );
}

/**
 * Parses a hexadecimal lease ID.
 * @throws KvError INVALID_ARGUMENT
 */
export function parseLeaseId(text: string): bigint {
  const lease = leaseFromText(text);
  if (lease !== undefined) return lease;
  throw new KvError(
    'INVALID_ARGUMENT',
    `lease ${JSON.stringify(text)} is not a number of up to 16 hexadecimal digits`,
  );
}

/**
 * Waits for a termination signal. Calls the callback once the signal handlers are installed.
 * @throws The abort reason of `lost`, if it aborts first.
 */
export async function waitForSignal(lost: AbortSignal, printStatus: () => void): Promise<void> {
  const stopped = new AbortController();
  const removeHandlers = onSignals(() => stopped.abort());
  try {
    printStatus();
    const any = AbortSignal.any([lost, stopped.signal]);
    if (!any.aborted) await new Promise((resolve) => any.addEventListener('abort', resolve));
  } finally {
    removeHandlers();
  }
  if (lost.aborted && !stopped.signal.aborted) throw lost.reason;
}
