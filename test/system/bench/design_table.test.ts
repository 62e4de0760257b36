/** Tests the table that `npm run bench -- design` prints. */
import * as assert from 'uvu/assert';
import { designTable, TARGET } from '../../../bench/cases/design_table.ts';
import { test } from '../../support/suite.ts';

test('prints a ratio for each peer, and then the targets under one heading', () => {
  const lines: string[] = [];
  const emit = designTable((line) => lines.push(line.trim().replace(/ {2,}/g, ' | ')));
  emit({ case: 'gets', peer: 'kvorum', opsPerSecond: 3_000.4 });
  emit({ case: 'gets', peer: 'lmdb', opsPerSecond: 2_000 });
  for (const name of ['puts', 'batches'])
    for (const [at, peer] of [TARGET, 'kvorum', 'floor'].entries())
      emit({ case: name, peer, opsPerSecond: at + 1, p95Us: at === 0 ? undefined : 5 });
  assert.equal(lines.slice(1, 3), [
    'case | beside | Kvorum | peer | ratio',
    'gets | lmdb | 3,000 | 2,000 | 1.50',
  ]);
  assert.match(lines[4]!, 'A floor is');
  assert.equal(lines.slice(5), [
    'case | target | Kvorum | floor',
    'puts | 1 | 2; 5.0 us | 3; 5.0 us',
    'batches | 1 | 2; 5.0 us | 3; 5.0 us',
  ]);
});

test.run();
