/**
 * Preloaded into a server with `node --import` to shift its wall clock.
 *
 * The OS cannot set the wall clock per process, since time namespaces shift only monotonic clocks. This
 * module patches `Date` instead, adding the millisecond offset from the file named by KVORUM_CHAOS_CLOCK. The
 * monotonic clock and timers are unaffected, as when an administrator sets the clock.
 */
import { readFileSync } from 'node:fs';

const POLL_MS = 25;
const file = process.env['KVORUM_CHAOS_CLOCK'];

if (file !== undefined) {
  const RealDate = Date;
  const realNow = Date.now;
  let offsetMs = 0;
  const poll = (): void => {
    let text: string;
    try {
      text = readFileSync(file, 'utf8');
    } catch {
      // The file is being rewritten. Keep the previous offset.
      return;
    }
    const read = Number(text);
    if (text !== '' && Number.isFinite(read)) offsetMs = read;
  };
  poll();
  setInterval(poll, POLL_MS).unref();
  const now = (): number => realNow() + offsetMs;
  globalThis.Date = new Proxy(RealDate, {
    construct: (target, args, newTarget) =>
      Reflect.construct(target, args.length === 0 ? [now()] : args, newTarget),
    get: (target, name) => (name === 'now' ? now : Reflect.get(target, name)),
  });
}
