/** `kvorum certs`: creates a CA and issues certificates, for development and small teams. */
import type { Command } from 'commander';
import { KvError } from '../../errors.ts';
import { COMMAND_NAME } from '../command_name.ts';
import { type GlobalOptions, positiveInteger } from '../endpoints.ts';
import { fail, note, print, printJson } from '../terminal/output.ts';
import type { IssuedFiles } from './certificate_folder.ts';

interface Flags {
  dir: string;
  days?: string;
}

// Imported lazily, because other commands do not need these modules.
const loadFolderModule = () => import('./certificate_folder.ts');
const loadDescribeModule = () => import('./describe_certificates.ts');

const daysOf = ({ days }: Flags): number | undefined =>
  days === undefined ? undefined : positiveInteger('--days', days);

export function addCertsCommands(program: Command): void {
  const isJson = (): boolean => program.opts<GlobalOptions>().json === true;
  const certs = program
    .command('certs')
    .description('make certificates for TLS, with an authority of your own')
    .addHelpText(
      'after',
      '\nExamples:\n  kvorum certs init\n  kvorum certs node --id 1 --host db1.example.com,10.0.0.1\n  kvorum certs client ann',
    );
  const withDirectory = (command: Command): Command =>
    command.option('--dir <folder>', 'where the authority and its certificates are', './certs');

  const report = ({ certificate, key, until }: IssuedFiles, more: Record<string, unknown> = {}): void => {
    if (isJson()) return printJson({ certificate, key, until, ...more });
    print(`${certificate}\n${key}`);
    note(`valid until ${until.slice(0, 10)}`);
  };

  withDirectory(certs.command('init'))
    .description('make an authority: ca.pem and ca-key.pem')
    .option('--cluster <name>', 'the cluster that its nodes belong to', 'main')
    .option('--days <n>', 'how long it is valid (default 3650)')
    .addHelpText('after', '\nExample:\n  kvorum certs init --dir ./certs --cluster main')
    .action(async (flags: Flags & { cluster: string }) => {
      report((await loadFolderModule()).initAuthority(flags.dir, flags.cluster, daysOf(flags)));
      const where = flags.dir === './certs' ? '' : ` --dir ${flags.dir}`;
      note(`Keep ca-key.pem secret: with it anyone can make certificates. Nodes need only ca.pem.
Next, a certificate for each node and each user:
  ${COMMAND_NAME} certs node${where} --id 1 --host db1.example.com,10.0.0.1
  ${COMMAND_NAME} certs client${where} ann`);
    });

  withDirectory(certs.command('node'))
    .description('issue a certificate for a node, for clients and for other nodes')
    .option('--id <n>', 'id of the node; left out for one that will join and has none yet')
    .option(
      '--host <list>',
      'HOST,... all names and addresses by which clients and nodes reach it (default: localhost, 127.0.0.1, ::1 and the name of this machine)',
    )
    .option('--name <name>', 'for the names of the files (default: the id, or the first host)')
    .option('--cluster <name>', 'the cluster of the node (default: that of `certs init`)')
    .option('--days <n>', 'how long it is valid (default 365)')
    .addHelpText('after', '\nExample:\n  kvorum certs node --id 1 --host db1.example.com,10.0.0.1')
    .action(async (flags: Flags & { id?: string; host?: string; name?: string; cluster?: string }) => {
      const { names, ...made } = (await loadFolderModule()).issueForNode(flags.dir, {
        id: flags.id === undefined ? undefined : positiveInteger('--id', flags.id),
        hosts: flags.host?.split(',').map((host) => host.trim()),
        name: flags.name,
        cluster: flags.cluster,
        days: daysOf(flags),
      });
      report(made, { names });
      if (!isJson()) note(`for ${names.join(', ')}`);
    });

  withDirectory(certs.command('client'))
    .description('issue a certificate for a user')
    .argument('<name>', 'of the user')
    .option('--days <n>', 'how long it is valid (default 365)')
    .addHelpText('after', '\nExample:\n  kvorum certs client ann')
    .action(async (name: string, flags: Flags) =>
      report((await loadFolderModule()).issueForClient(flags.dir, name, daysOf(flags))),
    );

  withDirectory(certs.command('revoke'))
    .description('add certificates to the list of those that nodes refuse: revoked.pem')
    .argument('[file...]', 'certificates; without any, the list is made anew with those it has')
    .addHelpText('after', '\nExample:\n  kvorum certs revoke certs/client-ann.pem')
    .action(async (files: string[], { dir }: Flags) => {
      const { list, count } = (await loadFolderModule()).revoke(dir, files);
      if (isJson()) return printJson({ list, revoked: count });
      print(list);
      note(`${count} revoked`);
    });

  certs
    .command('show')
    .description('show whom certificates are for, and until when')
    .argument('<file...>')
    .addHelpText('after', '\nExample:\n  kvorum certs show certs/ca.pem certs/node-1.pem')
    .action(async (files: string[]) => {
      const { describeFile, asText } = await loadDescribeModule();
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
