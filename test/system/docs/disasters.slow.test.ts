/**
 * Runs the commands of docs/operations/backup_and_restore.md. It reproduces each disaster on fresh nodes, and
 * recovers with the page's commands.
 */
// needs: openssl
// waits: for nodes to start and to elect
import * as assert from 'uvu/assert';
import { requireBinaries } from '../../support/binaries.ts';
import { killAll } from '../../support/processes.ts';
import { test } from '../../support/suite.ts';
import { type Block, blocksOf, textOf } from './blocks.ts';
import { type PageSetting, runPage, skipUnlessPagesRun } from './page_shell.ts';

const PAGE = 'docs/operations/backup_and_restore.md';

/** Returns the shell blocks in the section with this heading. */
function blocksBelow(heading: string): Block[] {
  const lines = textOf(PAGE).split('\n');
  const first = lines.indexOf(`## ${heading}`) + 1;
  assert.ok(first > 0, heading);
  const next = lines.findIndex((line, at) => at >= first && line.startsWith('## '));
  const end = next < 0 ? lines.length : next;
  return blocksOf(PAGE).filter(({ language, line }) => language === 'sh' && line > first && line <= end);
}

/** Shell functions: `is KEY VALUE` asserts a key's value, and `kill_hard NODE` kills a node with SIGKILL. */
const CHECKS = `
is() { local found; found=$(kvorum get "$1" --timeout 20s || true); [ "$found" = "$2" ] || { echo "$1 is '$found', not '$2'"; exit 1; }; }
kill_hard() { kill -9 "$(cat "$1.pid")"; while kill -0 "$(cat "$1.pid")" 2> /dev/null; do sleep 0.05; done; }
`;

const SECTIONS: Readonly<Record<string, PageSetting>> = {
  Snapshots: { before: ['kvorum serve --data ./one'], after: '[ -s backup.snap ]' },
  'Continuous backup': {
    before: ['kvorum serve --data ./one; mkdir backup bucket'],
    replace: { '/mnt/backup': './backup', 's3://my-bucket': './bucket' },
  },
  'A wrong delete': {
    // The cluster records time with a resolution of one second.
    before: [
      `${CHECKS}
      kvorum serve --data ./one
      kvorum put app/a 1; kvorum put app/b 2
      moment=$(date +%s%3N); while [ "$(date +%s)" = "\${moment%???}" ]; do sleep 0.05; done
      kvorum delete --prefix app/; kvorum put app/b new`,
    ],
    replace: { '10 min ago': '$moment' },
    after: 'is app/a 1; is app/b new',
  },
  'A node lost its disk': {
    before: [
      `${CHECKS}
      founders 1 2 3; export KVORUM_ENDPOINTS=10.0.0.1:7400; kvorum put order paid --timeout 20s
      kill_hard 2; rm -r data-2`,
    ],
    after: 'export KVORUM_ENDPOINTS=10.0.0.2:7400; is order paid; kvorum member list | grep -q "^4 "',
  },
  'A majority is lost': {
    before: [
      `${CHECKS}
      founders 1 2 3; export KVORUM_ENDPOINTS=10.0.0.1:7400,10.0.0.2:7400,10.0.0.3:7400; kvorum put order paid --timeout 20s
      kill_hard 1; rm -r data-1; stop 2; stop 3`,
      'rm -r data-3',
    ],
    after: `export KVORUM_ENDPOINTS=10.0.0.2:7400; is order paid; kvorum put order sent
      kvorum member list | grep -q "10.0.0.4:7400"`,
  },
  'Everything is lost': {
    before: [
      `${CHECKS}
      kvorum serve --data ./one; kvorum put order open
      in_background archiver "$NODE" "$MAIN" backup start --to ./backup/kvorum --log-every 100ms
      kvorum put order paid
      until kvorum backup status --to ./backup/kvorum | grep -q "(revision 3)"; do :; done
      stop archiver; kill_hard one; rm -r one`,
      `kvorum serve --data ./restored; is order paid; kvorum snapshot save backup.snap
      stop restored; rm -r restored`,
    ],
    replace: { '/mnt/backup': './backup' },
    after: `export KVORUM_ENDPOINTS=10.0.0.2:7400; is order paid; kvorum put order sent
      kvorum member list | grep -q "10.0.0.1:7400"`,
  },
};

test('every command of the page is in a section that runs', () => {
  assert.equal(
    Object.keys(SECTIONS).flatMap(blocksBelow),
    blocksOf(PAGE).filter(({ language }) => language === 'sh'),
  );
});

for (const [heading, setting] of Object.entries(SECTIONS))
  test(heading, () => runPage(`${PAGE}, ${heading}`, blocksBelow(heading), setting));

test.after(killAll);

if (requireBinaries(['openssl']) !== undefined && !(await skipUnlessPagesRun())) test.run();
