/** A hook of the module loader that makes each loop of the product count its passes (work_count.ts). */
import type { LoadHook } from 'node:module';

const PRODUCT = /\/build\/(mutants\/[^/]+\/)?(src|transports)\//;
/** The build prints the head of a loop at the start of a line. */
const LOOP = /^ *(?:for(?: await)?|while) \(/gm;
const TOKEN = /"(?:\\.|[^"\\\n])*"|'(?:\\.|[^'\\\n])*'|[()]/g;

/** Puts the count between a loop's head and its body, which need not be a block. */
export function withCountedLoops(code: string): string {
  let counted = '';
  let copied = 0;
  for (const { index } of code.matchAll(LOOP)) {
    if (index < copied) continue;
    TOKEN.lastIndex = index;
    for (let depth = 0, token = TOKEN.exec(code); token !== null; token = TOKEN.exec(code)) {
      if (token[0] === '(') depth++;
      else if (token[0] === ')' && --depth === 0) break;
    }
    counted += `${code.slice(copied, TOKEN.lastIndex)} if (++countedWork.count < 0); else`;
    copied = TOKEN.lastIndex;
  }
  return counted + code.slice(copied);
}

export const load: LoadHook = async (url, context, next) => {
  const loaded = await next(url, context);
  if (!PRODUCT.test(url) || loaded.format !== 'module') return loaded;
  const { source } = loaded;
  const code = typeof source === 'string' ? source : new TextDecoder().decode(source);
  return { ...loaded, source: withCountedLoops(code) };
};
