/**
 * `kvorum config`: validates a config file, prints the effective settings and documents the available ones.
 */

import type { Command } from 'commander';
import { KvError } from '../../foundation/errors.ts';
import type { Config } from '../../foundation/settings/config.ts';
import { foreignEndpointIn } from '../../foundation/streams/address.ts';
import { counted } from '../../foundation/wording/counted.ts';
import { certsDirOf, type GlobalOptions } from '../endpoints.ts';
import { note, print, printJson } from '../terminal/output.ts';
import { readSettings, type SettingOptions, withSettingOptions } from './setting_options.ts';

export function addConfigCommands(program: Command): void {
  const globals = (): GlobalOptions => program.opts<GlobalOptions>();
  const config = program
    .command('config')
    .description('validate, print and document the settings of `kvorum serve`')
    .addHelpText('after', '\nExamples:\n  kvorum config check kvorum.yaml\n  kvorum config print');

  config
    .command('check')
    .description('validate a configuration file; exit status 1 if it is invalid')
    .argument('<file>')
    .addHelpText('after', '\nExample:\n  kvorum config check kvorum.yaml')
    .action(async (file: string) => {
      const [{ readConfigFile }, { effectiveSettings }] = await Promise.all([
        import('./config_file.ts'),
        import('./effective_settings.ts'),
      ]);
      const { given, config } = effectiveSettings([readConfigFile(file)]);
      checkScheme(config);
      const count = Object.values(given).reduce((sum, section) => sum + Object.keys(section ?? {}).length, 0);
      if (count === 0) note(`warning: ${file} holds no settings, so all defaults apply`);
      if (globals().json) printJson({ file, settings: count });
      else print(`${file}: ${counted(count, 'settings')}, valid`);
    });

  withSettingOptions(config.command('print'))
    .description('print the effective settings of `kvorum serve` and the source of each, as YAML')
    .option('--given', 'omit settings that have their default value')
    .addHelpText('after', '\nExample:\n  KVORUM_NODE_LOG_LEVEL=warn kvorum config print --config kvorum.yaml')
    .action(async (options: SettingOptions & { given?: boolean }) => {
      const { settingsAsYaml, settingsAsJson } = await import('./config_file.ts');
      const settings = await readSettings(options, certsDirOf(globals()));
      checkScheme(settings.config);
      if (globals().json) printJson(settingsAsJson(settings, options.given === true));
      else print(settingsAsYaml(settings, options.given === true));
    });

  config
    .command('docs')
    .description('print the settings reference as Markdown')
    .option('--errors', 'print the error code reference instead')
    .action(async ({ errors }: { errors?: boolean }) => {
      const { errorsPage, settingsPage } = await import('./reference_pages.ts');
      process.stdout.write(errors === true ? errorsPage() : settingsPage());
    });
}

/** The schema admits any scheme, for `startServer`. `kvorum serve` has no custom transport. */
function checkScheme({ server }: Config): void {
  const foreign = foreignEndpointIn(server.peerAdvertise ?? '', undefined);
  if (foreign === undefined) return;
  throw new KvError(
    'CONFIG_INVALID',
    `server.peerAdvertise is ${JSON.stringify(foreign)}, allowed with kvorum serve: HOST:PORT or nats://NAME`,
  );
}
