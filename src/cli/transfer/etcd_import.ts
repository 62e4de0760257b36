/** `kvorum import --from etcd://...` and `kvorum import --finish`: their flags, signals and messages. */

import { invalidArgument } from '../../foundation/errors.ts';
import { realPorts } from '../../foundation/real_ports.ts';
import { EtcdClient } from '../../transfer/etcd/etcd_client.ts';
import { finishImport, LiveImport } from '../../transfer/etcd/live_import.ts';
import { type GlobalOptions, withStore } from '../endpoints.ts';
import { flagOf, note, print, printJson, progressReporter } from '../terminal/output.ts';
import { shell } from '../terminal/shell_line.ts';
import { onSignals, signalExitStatus, type TerminationSignal } from '../terminal/signals.ts';
import { parseSourceUrl, type SourceFlags } from './source_url.ts';

export interface EtcdFlags extends SourceFlags {
  readonly from?: string;
  readonly follow?: boolean;
  readonly finish?: boolean;
}

const URL_FORM = { scheme: 'etcd', defaultPort: 2379, hasDatabase: false };
const OWN_FLAGS = /^(from|follow$)/;

export async function importFromEtcd(globals: GlobalOptions, flags: EtcdFlags): Promise<void> {
  const isJson = globals.json === true;
  const foreign = Object.keys(flags).find((name) =>
    flags.finish ? name !== 'finish' : !OWN_FLAGS.test(name),
  );
  if (foreign !== undefined)
    throw invalidArgument(
      `${flagOf(foreign)} does not go with ${flags.finish ? '--finish' : 'an import from etcd, which copies the whole store into a new cluster'}`,
    );
  if (flags.finish) {
    const revision = await withStore(globals, (store) => finishImport(store));
    if (isJson) return printJson({ revision });
    return print(
      `the cluster accepts writes; it lacks whatever etcd wrote after revision ${revision}, and every change of users, passwords and rights since the import was last started`,
    );
  }
  // The shell closes a command's connection on Ctrl-C, which here asks for the switch.
  if (flags.follow && shell.line !== undefined)
    throw invalidArgument('run import --follow outside the shell');
  const { host, port, user: name, password, tls } = parseSourceUrl(flags.from ?? '', flags, URL_FORM);
  if ((name === undefined) !== (password === undefined))
    throw invalidArgument('give --from-user and --from-password-file together');
  const login = name === undefined || password === undefined ? undefined : { name, password };
  const etcd = new EtcdClient({ address: `${host}:${port}`, tls, login });
  const [stop, switchOver] = [new AbortController(), new AbortController()];
  let isFollowing = false;
  let stoppedBy: TerminationSignal | undefined;
  let running: LiveImport | undefined;
  const removeListeners = onSignals((signal) => {
    // A closed terminal does not ask for the switch.
    if (isFollowing && signal !== 'SIGHUP' && !switchOver.signal.aborted) return switchOver.abort();
    stoppedBy = signal;
    stop.abort();
  });
  const say = isJson ? (): void => undefined : note;
  const report = progressReporter(realPorts().clock, (revision: number) => `copied revision ${revision}`);
  const onProgress = (revision: number): void => void (isJson || isFollowing || report(revision));
  try {
    const summary = await withStore(
      globals,
      async (store) => {
        running = new LiveImport({ etcd, store, signal: stop.signal, note, onProgress });
        await running.copy();
        if (flags.follow) {
          isFollowing = true;
          note(
            `following etcd from revision ${running.revision}. To switch, stop its clients and press Ctrl-C.`,
          );
          await running.follow(switchOver.signal);
          say('copying the last changes');
          await running.settle();
        }
        return running.finish();
      },
      { creates: true },
    );
    if (isJson) return printJson(summary);
    const { revision, keys, leases, users } = summary;
    print(`imported at revision ${revision}; keys: ${keys}, leases: ${leases}, users: ${users}`);
  } catch (error) {
    if (running?.revision !== undefined)
      say(
        `The import is unfinished at revision ${running.revision}, and the cluster rejects writes. Run the command again to go on; if etcd is gone, run: kvorum import --finish`,
      );
    if (stoppedBy === undefined) throw error;
    process.exitCode = signalExitStatus(stoppedBy);
  } finally {
    removeListeners();
    etcd.close();
  }
}
