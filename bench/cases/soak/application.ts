/** The load of a web application at a fixed rate: a limiter, sessions, counters and a queue. */
import { setTimeout as sleep } from 'node:timers/promises';
import { promisify } from 'node:util';
import type { SessionData } from 'express-session';
import type { Store } from 'kvorum';
import { rateLimit } from 'kvorum/limiter';
import { queue } from 'kvorum/queue';
import { KvorumSessionStore } from 'kvorum/session';

export const REQUESTS_PER_SECOND = 200;
const STEP_MS = 50;
const VISITORS = 2_000;
/** A visitor is replaced by a new one after this many requests. */
const VISIT_REQUESTS = 10;
const SESSION_MS = 120_000;
const PAGES = 50;
const REQUESTS_PER_JOB = 10;

/**
 * Serves requests until `isOver`, and calls `eachSecond` after each second's worth of them.
 * @throws Error if a call fails, or a job is lost
 */
export async function serveRequests(
  store: Store,
  isOver: () => boolean,
  eachSecond?: () => Promise<unknown>,
): Promise<void> {
  const sessions = new KvorumSessionStore(store);
  const get = promisify(sessions.get.bind(sessions));
  const set = promisify(sessions.set.bind(sessions));
  const touch = promisify(sessions.touch.bind(sessions));
  const mails = queue<number>(store, 'mails');
  let waitingJobs = 0;
  const worker = mails.work(async () => void waitingJobs--);
  const request = async (n: number): Promise<void> => {
    const visitor = `${n % VISITORS}/${Math.floor(n / VISITORS / VISIT_REQUESTS)}`;
    await rateLimit(store, ['requests', visitor], { limit: 100, windowMs: 60_000 });
    const cookie = { originalMaxAge: SESSION_MS, expires: new Date(Date.now() + SESSION_MS) };
    const session = { cookie, name: 'x'.repeat(100) } as SessionData;
    await ((await get(visitor)) ? touch : set)(visitor, session);
    await store.increment(`views/${n % PAGES}`);
    if (n % REQUESTS_PER_JOB !== 0) return;
    waitingJobs++;
    await mails.enqueue(n);
  };
  const perStep = (REQUESTS_PER_SECOND * STEP_MS) / 1_000;
  const startedMs = performance.now();
  for (let step = 0; !isOver(); step++) {
    const requests = Array.from({ length: perStep }, (_, at) => request(step * perStep + at));
    const other = (step * STEP_MS) % 1_000 === 0 ? eachSecond?.() : undefined;
    await Promise.all([
      ...requests,
      other,
      sleep(Math.max(0, startedMs + (step + 1) * STEP_MS - performance.now())),
    ]);
  }
  for (let tries = 0; waitingJobs > 0 && tries < 100; tries++) await sleep(100);
  await worker.close();
  if (waitingJobs !== 0) throw new Error(`${waitingJobs} jobs did not run once`);
}
