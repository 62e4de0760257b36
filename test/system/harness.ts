/** `npm run harness -- NAME [OPTIONS]` runs one of the programs that look for bugs, in this process. */
import { fileURLToPath } from 'node:url';

const PROGRAMS = new Map<string, readonly [main: string, purpose: string]>([
  ['sim', ['../sim/harness/main.js', 'clusters under faults and load, in virtual time']],
  ['operator', ['./operator/main.js', 'a careless operator against clusters and backups']],
  ['months', ['./months/main.js', 'two months in virtual time; prints what has grown']],
  ['mutants', ['./mutants/main.js', 'planted bugs that sim, operator or months must find']],
  ['fuzz', ['./bad_input/fuzz/main.js', 'ten minutes of random requests on every protocol']],
  ['limits', ['./bad_input/largest/main.js', 'ten minutes of requests at the limits, against a model']],
  ['loads', ['./bad_input/loads/main.js', 'drawn loads on nodes with 512 MiB and 1,024 files']],
  ['chaos', ['./chaos/main.js', 'real processes under faults']],
  ['drill', ['./drill/main.js', 'an upgrade, a lost prefix and a lost majority under load']],
]);

const USAGE = `usage: npm run harness -- NAME [OPTIONS]

${Array.from(PROGRAMS, ([name, [, purpose]]) => `  ${name.padEnd(10)}${purpose}`).join('\n')}

NAME --help lists a program's options, and docs/internals/testing.md says what it checks.
Example: npm run harness -- sim --seeds 20`;

const name = process.argv[2] ?? '--help';
const [main] = PROGRAMS.get(name) ?? [];
if (main !== undefined) {
  const url = new URL(main, import.meta.url);
  process.argv.splice(1, 2, fileURLToPath(url));
  await import(url.href);
} else if (name === '--help') console.log(USAGE);
else {
  console.error(`harness: there is no program ${name}\n\n${USAGE}`);
  process.exitCode = 2;
}
