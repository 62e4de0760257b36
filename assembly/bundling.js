// The esbuild options that entries.js, command.js and embed_threads.js share.
import { basename, dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';

export const root = join(dirname(fileURLToPath(import.meta.url)), '..');

export const bundleOptions = {
  absWorkingDir: root,
  bundle: true,
  platform: 'node',
  target: 'node20',
  external: ['pino', '@nats-io/transport-node', '@opentelemetry/api'],
  legalComments: 'inline',
  logLevel: 'warning',
};

export const commonJsOptions = {
  format: 'cjs',
  // Node compiles the whole file at once, and minifying halves the time that takes.
  minifyWhitespace: true,
  minifySyntax: true,
  // The banner precedes esbuild's own "use strict", which then has no effect.
  banner: { js: "'use strict'; const moduleUrl = require('node:url').pathToFileURL(__filename).href;" },
  define: { 'import.meta.url': 'moduleUrl' },
};

/** Returns a plugin that bundles `contents` in place of the module with this file name. */
export const replaceModule = (fileName, contents) => ({
  name: `replace ${fileName}`,
  setup: (build) =>
    build.onLoad({ filter: new RegExp(`${fileName}$`) }, ({ path }) =>
      basename(path) === fileName ? { contents } : undefined,
    ),
});
