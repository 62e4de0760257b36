/** `kvorum certs`: creates a CA and issues certificates, for development and small teams. */
import type { Command } from 'commander';
import { KvError } from '../../foundation/errors.ts';
import { shellQuote } from '../../foundation/wording/shell_quote.ts';
import { COMMAND_NAME } from '../command_name.ts';
import { certsDirOf, type GlobalOptions, positiveInteger } from '../endpoints.ts';
import { fail, note, print, printJson, table } from '../terminal/output.ts';
import type { IssuedFiles } from './certificate_folder.ts';
import { DEFAULT_FOLDER } from './folder_layout.ts';

interface Flags {
  dir?: string;
  days?: string;
}

// Imported lazily, because other commands do not need these modules.
const loadFolderModule = () => import('./certificate_folder.ts');

const daysOf = ({ days }: Flags): number | undefined =>
  days === undefined ? undefined : positiveInteger('--days', days);

const hostsOf = (list: string | undefined): string[] | undefined =>
  list?.split(',').map((host) => host.trim());

export function addCertsCommands(program: Command): void {
  const isJson = (): boolean => program.opts<GlobalOptions>().json === true;
  const certs = program
    .command('certs')
    .description('create and manage TLS certificates with your own CA')
    .addHelpText(
      'after',
      '\nExamples:\n  kvorum certs init\n  kvorum certs node --id 1 --host db1.example.com,10.0.0.1\n  kvorum certs client ann',
    );
  const withDirectory = (command: Command): Command =>
    command.option(
      '--dir <folder>',
      `directory of the CA and its certificates (default: --certs-dir, else ${DEFAULT_FOLDER})`,
    );
  const folderOf = ({ dir }: Flags): string => dir ?? certsDirOf(program.opts()) ?? DEFAULT_FOLDER;

  const report = ({ certificate, key, until }: IssuedFiles, more: Record<string, unknown> = {}): void => {
    if (isJson()) return printJson({ certificate, key, until, ...more });
    print(`${certificate}\n${key}`);
    note(`valid until ${until.slice(0, 10)}`);
  };

  withDirectory(certs.command('init'))
    .description(
      'create a CA, certificates for the nodes and root, and signing keys for tokens and audit logs; keeps existing files',
    )
    .option(
      '--host <list>',
      "comma-separated host names and addresses of all nodes, in addition to this machine's",
    )
    .option('--cluster <name>', 'cluster name in the node certificates (default main)')
    .option('--days <n>', 'validity of the CA in days (default 3650)')
    .addHelpText('after', '\nExample:\n  kvorum certs init --dir ./certs --host 10.0.0.1,10.0.0.2,10.0.0.3')
    .action(async (flags: Flags & { cluster?: string; host?: string }) => {
      const { initFolder } = await loadFolderModule();
      const folder = folderOf(flags);
      const request = { cluster: flags.cluster, hosts: hostsOf(flags.host), days: daysOf(flags) };
      const { authority, made } = await initFolder(folder, request);
      const where = shellQuote(folder);
      if (made.length === 0)
        throw new KvError(
          'INVALID_ARGUMENT',
          `${authority.certificate} already exists, and no file is missing: use it with --certs-dir ${where}, or add a user with \`${COMMAND_NAME} certs client --dir ${where} NAME\``,
        );
      report(authority, { made: made.flatMap(([files]) => files) });
      note(`${table([['made', 'for'], ...made.map(([files, purpose]) => [files.join(' '), purpose])])}
Keep ca-key.pem secret: with it anyone can make certificates. Nodes do not need it.
Next, start a cluster on this machine:
  ${COMMAND_NAME} local --secure --certs-dir ${where}
Or start a node on each machine, then enable authentication:
  ${COMMAND_NAME} serve --data ./node --certs-dir ${where}
  ${COMMAND_NAME} auth enable --add-root --certs-dir ${where}
Issue a separate certificate for a node or a user:
  ${COMMAND_NAME} certs node --dir ${where} --id 1 --host db1.example.com,10.0.0.1
  ${COMMAND_NAME} certs client --dir ${where} ann`);
    });

  withDirectory(certs.command('node'))
    .description('issue a node certificate for client and peer connections')
    .option('--id <n>', 'node id; omit for a node that has not joined yet')
    .option(
      '--host <list>',
      "comma-separated host names and addresses of the node (default: localhost, 127.0.0.1, ::1 and this machine's name)",
    )
    .option('--name <name>', 'name used in the file names (default: the id, or the first host)')
    .option('--cluster <name>', 'cluster name (default: the one given to `certs init`)')
    .option('--days <n>', 'validity in days (default 365)')
    .addHelpText(
      'after',
      `
\`serve --certs-dir\` considers the certificates that match its advertised host,
or all if none does. It prefers one with its id, then one without an id, then the
shared one. The shared key can act as any node on its hosts, so remove it from
machines that have their own certificate. To move a node whose certificate has no
id, list both hosts, or run \`kvorum member update\` first.

Example:
  kvorum certs node --id 1 --host db1.example.com,10.0.0.1`,
    )
    .action(async (flags: Flags & { id?: string; host?: string; name?: string; cluster?: string }) => {
      const { names, ...made } = await (await loadFolderModule()).issueForNode(folderOf(flags), {
        id: flags.id === undefined ? undefined : positiveInteger('--id', flags.id),
        hosts: hostsOf(flags.host),
        name: flags.name,
        cluster: flags.cluster,
        days: daysOf(flags),
      });
      report(made, { names });
      if (!isJson()) note(`for ${names.join(', ')}`);
    });

  withDirectory(certs.command('client'))
    .description('issue a certificate for a user')
    .argument('<name>', 'user name')
    .option('--days <n>', 'validity in days (default 365)')
    .addHelpText('after', '\nExample:\n  kvorum certs client ann')
    .action(async (name: string, flags: Flags) =>
      report(await (await loadFolderModule()).issueForClient(folderOf(flags), name, daysOf(flags))),
    );

  withDirectory(certs.command('revoke'))
    .description('add certificates to the revocation list, revoked.pem')
    .argument('[file...]', 'certificate files; if omitted, reissue the current list')
    .addHelpText(
      'after',
      `
Run one revoke at a time, because concurrent runs can overwrite each other.
A node with --certs-dir does not start without the list, and a running one keeps
its last list if the file disappears. A client that has the list beside ca.pem
rejects revoked nodes. A revoked client of HTTP/2, such as etcdctl, sees only a
failed connection; the node's log has the reason.

Example:
  kvorum certs revoke certs/client-ann.pem`,
    )
    .action(async (files: string[], flags: Flags) => {
      const { list, count, certificates } = await (await loadFolderModule()).revoke(folderOf(flags), files);
      if (isJson()) return printJson({ list, revoked: count, certificates });
      print(list);
      for (const { name, serial, isNew } of certificates)
        note(`${isNew ? 'revoked' : 'already revoked:'} ${JSON.stringify(name)}, serial ${serial}`);
      note(`${count} revoked in all. Nodes that read this folder close and refuse their connections within seconds.
On other machines, copy the list beside ca.pem, or to crlFile where that is set.`);
    });

  certs
    .command('show')
    .description('show the subject and expiry of certificates')
    .argument('<file...>')
    .addHelpText('after', '\nExample:\n  kvorum certs show certs/ca.pem certs/node-1.pem')
    .action(async (files: string[]) => {
      const { describeFile, asText } = await import('./certificate_files.ts');
      for (const file of files)
        try {
          for (const info of describeFile(file, Date.now())) isJson() ? printJson(info) : print(asText(info));
        } catch (error) {
          // Report the error and continue with the remaining files.
          if (!(error instanceof KvError)) throw error;
          fail(error, isJson());
        }
    });
}
