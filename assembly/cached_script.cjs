// Loads a CommonJS file with the V8 code cache that the build wrote beside it, which saves compiling it.
//
// V8 checks only its own version and flags and the source's length. Node patches V8 within a version, so the
// cache's name has Node's version too. Without a cache that fits, the file is compiled as usual.
const { existsSync, readFileSync, writeFileSync } = require('node:fs');
const { createRequire, wrap } = require('node:module');
const { Script } = require('node:vm');

const cachePathOf = (path) => `${path}.${process.version}-${process.arch}.cache`;
const compile = (path, cachedData) =>
  new Script(wrap(readFileSync(path, 'utf8')), { filename: path, cachedData });

function requireCached(path) {
  const cachePath = cachePathOf(path);
  const script = compile(path, existsSync(cachePath) ? readFileSync(cachePath) : undefined);
  const loaded = { exports: {} };
  script.runInThisContext()(loaded.exports, createRequire(path), loaded, path);
  return loaded.exports;
}

function writeCodeCache(path) {
  const { setFlagsFromString } = require('node:v8');
  // V8 would compile a function on its first call, and leave it out of the cache.
  setFlagsFromString('--no-lazy');
  const script = compile(path);
  setFlagsFromString('--lazy');
  writeFileSync(cachePathOf(path), script.createCachedData());
}

module.exports = { requireCached, writeCodeCache };
