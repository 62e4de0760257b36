/** The generated pages of the manual, by path. */
import { errorsPage, settingsPage } from '../../src/cli/config/reference_pages.ts';
import { apiPages } from './api_pages.ts';
import { cliPage } from './cli_page.ts';
import { natsPage } from './nats_page.ts';
import { protoFiles } from './proto_files.ts';

export const GENERATED_PAGES: Readonly<Record<string, () => string>> = {
  ...apiPages(),
  ...protoFiles(),
  'docs/reference/cli.md': cliPage,
  'docs/reference/configuration.md': settingsPage,
  'docs/reference/errors.md': errorsPage,
  'docs/reference/nats.md': natsPage,
};
