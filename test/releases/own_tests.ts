/**
 * Runs the previous release's own tests against today's sources: `.ci/run --full previous`.
 * They show a broken program even where today's copy of a test was changed along with the product.
 *
 * Invariant: every test of `FOLDERS` but the long ones passes, unless own_tests_list.ts gives a reason.
 */
import { execFileSync, spawnSync } from 'node:child_process';
import { cpSync, existsSync, readdirSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { temporaryDirectory } from '../support/processes.ts';
import { LONG_FILES, projectRoot } from '../support/runner/test_files.ts';
import { KEPT_RELEASES } from './kept_program.ts';
import { COMMIT, CORRECTED, FOLDERS, INTERNAL, RELEASE } from './own_tests_list.ts';

if (RELEASE !== KEPT_RELEASES.at(-1)) throw new Error(`own_tests_list.ts is still that of ${RELEASE}`);

const root = temporaryDirectory();
const git = (...args: string[]): Buffer =>
  execFileSync('git', args, { cwd: projectRoot, maxBuffer: 2 ** 30 });
for (const file of String(git('ls-files', '-z', '--cached', '--others', '--exclude-standard')).split('\0'))
  if (file !== '' && !file.startsWith('test/') && existsSync(join(projectRoot, file)))
    cpSync(join(projectRoot, file), join(root, file));
execFileSync('tar', ['-x', '-C', root], { input: git('archive', COMMIT, 'test') });
symlinkSync(join(projectRoot, 'node_modules'), join(root, 'node_modules'));

const stemOf = (name: string): string => name.replace(/\.test\.[jt]s$/, '');
const files = readdirSync(join(root, 'test'), { recursive: true, encoding: 'utf8' })
  .filter((name) => name.endsWith('.test.ts') && FOLDERS.some((folder) => name.startsWith(folder)))
  .map((name) => name.replace(/ts$/, 'js'))
  .filter((name) => !LONG_FILES.includes(name) && !(stemOf(name) in INTERNAL));
console.log(`running ${files.length} test files of ${RELEASE}`);
const { stdout } = spawnSync('npm', ['test', '--silent', '--', '--install', '--no-memory', ...files], {
  cwd: root,
  stdio: ['ignore', 'pipe', 'inherit'],
  encoding: 'utf8',
  maxBuffer: 2 ** 30,
});

const totals = [...stdout.matchAll(/^(\d+) passed, \d+ failed(.*)$/gm)].at(-1);
if (totals === undefined) throw new Error(`the tests of ${RELEASE} did not run:\n${stdout}`);
const reports = stdout.split(/^(?=FAIL |ok {3})/m);
let unexplained = 0;
for (const [, file] of stdout.matchAll(/^failed: (\S+)/gm)) {
  const report = reports.findLast((one) => one.startsWith(`FAIL ${file}`)) ?? '';
  const titles = Array.from(report.matchAll(/^ +FAIL +"(.*)"$/gm), ([, title]) => title!);
  const before = unexplained;
  for (const title of titles.length > 0 ? titles : ['the file did not run to its end']) {
    const isListed = Object.values(CORRECTED)
      .flat()
      .some(([stem, start]) => stem === stemOf(file!) && title.startsWith(start));
    console.log(`${isListed ? 'listed' : 'failed'}: ${file}: ${title}`);
    if (!isListed) unexplained++;
  }
  if (unexplained > before) console.log(report.replace(/^(?=.)/gm, '  '));
}
console.log(`${totals[1]} passed, ${unexplained} failed${totals[2]}`);
process.exitCode = unexplained > 0 ? 1 : 0;
