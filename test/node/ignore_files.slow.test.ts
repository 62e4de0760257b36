/** Tests that neither git nor npm takes a store or a backup. */
import { execFileSync } from 'node:child_process';
import * as fs from 'node:fs';
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import { open } from '../../src/index.ts';
import { temporaryDirectory } from '../support/processes.ts';
import { test } from '../support/suite.ts';

const SECRET = 'private-4711';
const NPMIGNORE_OF_0_8 =
  '# Kvorum created this file so that npm packs this directory. Add the line * to leave it out.\n';

test('keeps the data of stores and backups out of git and npm, unless the user packs it', async () => {
  const root = temporaryDirectory();
  const write = (name: string, text: string): void => {
    fs.mkdirSync(join(root, name, '..'), { recursive: true });
    fs.writeFileSync(join(root, name), text);
  };
  const fill = async (name: string): Promise<void> => {
    await using store = await open({ path: join(root, name), backup: { to: join(root, `${name}-backup`) } });
    await store.put('card', SECRET);
  };
  write('package.json', '{ "name": "built", "version": "1.0.0" }');
  for (const name of ['kept/.gitkeep', 'mixed/mine.js', 'mixed-backup/mine.js']) write(name, '');
  for (const name of ['new', 'old', 'packed']) await fill(name);
  write('old/.npmignore', NPMIGNORE_OF_0_8);
  fs.rmSync(join(root, 'old-backup/.gitignore'), { force: true });
  write('packed/.npmignore', '');
  for (const name of ['old', 'packed', 'kept', 'mixed']) await fill(name);

  const run = (command: string, ...args: string[]): string =>
    execFileSync(command, args, { cwd: root, encoding: 'utf8', stdio: 'pipe' });
  const flags = ['--dry-run', '--json', '--offline', '--no-update-notifier', '--cache', temporaryDirectory()];
  const [packed] = Object.values<{ files: { path: string }[] }>(JSON.parse(run('npm', 'pack', ...flags)));
  const byNpm = packed!.files.map(({ path }) => path);
  run('git', 'init');
  const byGit = run('git', 'ls-files', '--others', '--exclude-standard').trim().split('\n');
  const leaking = (files: string[]): string[] => [
    ...new Set(
      files
        .filter((file) => fs.readFileSync(join(root, file)).includes(SECRET))
        .map((file) => file.split('/')[0]!),
    ),
  ];
  assert.equal([leaking(byNpm), leaking(byGit)], [['packed'], []]);
  for (const files of [byNpm, byGit])
    assert.ok(files.includes('mixed/mine.js') && files.includes('mixed-backup/mine.js'));
});

test.run();
