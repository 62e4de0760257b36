/**
 * The process of one scenario. It has a heap and an event loop of its own, and loads the product only after
 * it has replaced the timers. It prints the periods as JSON, or ends with an uncaught error.
 */
import { writeSync } from 'node:fs';
import { DAY_MS, EventLoop } from './event_loop.ts';
import { countWork } from './work_count.ts';

const [scenario, folder] = process.argv.slice(2);
const loop = new EventLoop();
process.on('uncaughtExceptionMonitor', () => writeSync(2, `on day ${(loop.nowMs / DAY_MS).toFixed(5)}:\n`));
loop.install();
countWork();
const { passMonths } = await import('./scenario.ts');
writeSync(1, JSON.stringify(await loop.run(() => passMonths(loop, JSON.parse(scenario!), folder!))));
process.exit();
