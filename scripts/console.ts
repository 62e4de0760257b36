/**
 * Bundles the web console into one script and one stylesheet. They are embedded in a module, so that every
 * bundle of the server contains them.
 */
import { mkdirSync, writeFileSync } from 'node:fs';
import { dirname } from 'node:path';
import { gzipSync } from 'node:zlib';
import { build } from 'esbuild';
import { filesBelow, type Step } from './step.ts';

const FOLDER = 'src/console';
export const CONSOLE_ASSETS = 'build/src/api/console/assets_code.js';

const inputs = (): string[] => [
  ...['scripts/console.ts', 'tsconfig.json', 'package-lock.json'],
  ...filesBelow(FOLDER),
];

export const consoleAssets: Step = {
  name: 'console_assets',
  inputs,
  outputs: () => [CONSOLE_ASSETS],
  async run() {
    const { outputFiles, metafile } = await build({
      entryPoints: [`${FOLDER}/main.tsx`, `${FOLDER}/style.css`],
      outdir: 'build',
      bundle: true,
      minify: true,
      format: 'esm',
      target: ['chrome114', 'firefox121', 'safari17'],
      logLevel: 'warning',
      metafile: true,
      write: false,
    });
    const exported = (name: string, ending: string): string => {
      const { contents } = outputFiles.find(({ path }) => path.endsWith(ending))!;
      return `export const ${name} = '${gzipSync(contents, { level: 9 }).toString('base64')}';\n`;
    };
    mkdirSync(dirname(CONSOLE_ASSETS), { recursive: true });
    writeFileSync(CONSOLE_ASSETS, exported('script', '.js') + exported('style', '.css'));
    return Object.keys(metafile.inputs);
  },
};
