/** Starts a real nginx with the manual's configuration. A test file declares nginx among its needs. */
import { type ChildProcess, spawn } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { blocksOf } from '../system/docs/blocks.ts';
import { killOnExit, temporaryDirectory } from './processes.ts';
import { eventually } from './waiting.ts';

/** As root, nginx looks up a default group that some systems lack. */
const USER = process.getuid?.() === 0 ? 'user root;' : '';
const TEMP_PATHS = ['client_body', 'proxy', 'fastcgi', 'uwsgi', 'scgi'];

/** Serves the node at `upstream` under `/kvorum/` on `port`. `more` is added to the `http` block. */
export async function startNginx(
  program: string,
  upstream: string,
  port: number,
  more = '',
): Promise<ChildProcess> {
  const folder = temporaryDirectory();
  const manual = blocksOf('docs/reference/rest.md')
    .find(({ language }) => language === 'nginx')!
    .text.replace('127.0.0.1:7400', upstream)
    .replace(':8080', `:${port}`);
  const file = join(folder, 'nginx.conf');
  writeFileSync(
    file,
    `${USER} daemon off; master_process off; pid ${folder}/pid; error_log stderr; events {}
    http {
      access_log off; ${TEMP_PATHS.map((name) => `${name}_temp_path ${folder}/${name};`).join(' ')}
      ${manual}
      ${more}
    }`,
  );
  const nginx = spawn(program, ['-e', 'stderr', '-c', file], { stdio: ['ignore', 'ignore', 'inherit'] });
  killOnExit(nginx.pid!);
  await eventually('nginx listens', async () =>
    (await fetch(`http://127.0.0.1:${port}/kvorum/v1/status`)).text(),
  );
  return nginx;
}
