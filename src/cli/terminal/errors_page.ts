/**
 * Generates docs/errors.md from the error codes and their guide. `npm run docs` writes the page, and a test
 * checks that it is current.
 */
import { ERROR_CODES, type ErrorCode } from '../../foundation/errors.ts';
import { ERROR_GUIDE } from './error_guide.ts';
import { markdownTable } from './markdown_table.ts';

const INTRODUCTION = `# Errors

Every call fails with a \`KvError\`.
Judge it by its fields, never by its text.

- \`code\` says what happened, and never changes its meaning.
- \`retryable\`: the same call may succeed later without anyone's help.
  Clients have retried until the time of the call was over.
- \`maybeApplied\`: the write may have taken effect all the same.
  Read before you repeat it, or make it a transaction that compares.
- \`details\` has facts for programs: file, offset, limit.
  \`cause\` is the error beneath.

\`\`\`ts
import { KvError } from 'kvorum';

try {
  await store.put('counter', '1');
} catch (error) {
  if (!(error instanceof KvError)) throw error;
  if (error.maybeApplied) console.log('read it first:', await store.get('counter'));
  else if (error.retryable) console.log('later:', error.code);
  else throw error;
}
\`\`\`

In the table, "unsure" marks codes that by themselves leave it open whether a write took effect.
Any other one may have \`maybeApplied\` too, when an earlier attempt of the same call got no answer.

`;

export function page(): string {
  const codes = Object.keys(ERROR_CODES) as ErrorCode[];
  const rows = codes.sort().map((code) => {
    const { means, help = '', unsure } = ERROR_GUIDE[code];
    const retryable = ERROR_CODES[code][1] ? 'yes' : '';
    return [`\`${code}\``, retryable, unsure ? 'unsure' : '', means, help];
  });
  const heading = ['code', 'retryable', 'applied?', 'what it means', 'what to do'];
  return `${INTRODUCTION}${markdownTable([heading, ...rows])}\n`;
}
