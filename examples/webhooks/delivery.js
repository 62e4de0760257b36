/** Posts each webhook to its tenant's receiver, logs the outcome, and sums the log into totals. */
import { log } from 'kvorum/log';
import { queue } from 'kvorum/queue';

export const DAY_MS = 86_400_000;

export async function startDelivery(store, { receivers, rules }) {
  const hooks = queue(store, 'hooks');
  const events = log(store, 'events', { keepMs: 7 * DAY_MS });
  await hooks.setRules({ keepDoneMs: DAY_MS, maxAttempts: 12, ...rules });

  async function deliver(job) {
    await job.progress(`posting, attempt ${job.attempt}`);
    const { ok, status, headers, body } = await fetch(receivers[job.group], {
      method: 'POST',
      headers: { 'content-type': 'application/json', 'webhook-id': job.id },
      body: job.payload,
      redirect: 'manual', // Only the configuration chooses a URL.
      signal: job.signal,
    });
    await body?.cancel();
    if (status === 408 || status === 429 || status >= 500)
      return job.fail(`receiver answered ${status}`, {
        delayMs: parseRetryAfter(headers.get('retry-after')),
      });

    const result = { outcome: ok ? 'delivered' : 'rejected', status };
    // The ack and the event commit together, so a webhook that is posted twice still has one event.
    await store.transaction((tx) => {
      hooks.in(tx).ack(job, result);
      events.in(tx).append({ tenant: job.group, id: job.id, ...result });
    });
  }

  const onError = (error) => console.error(error.message);
  const worker = hooks.work(deliver, { concurrency: 8, timeoutMs: 10_000, onError });
  const count = (entries, tx) => {
    for (const { value } of entries) tx.add(['totals', value.tenant, value.outcome]);
  };
  const consumer = events.consume('totals', count, { onError });
  return { hooks, events, close: () => Promise.all([worker.close({ timeoutMs: 5_000 }), consumer.close()]) };
}

/** Takes seconds or a date, and returns at most an hour. Undefined leaves the wait to the queue's backoff. */
function parseRetryAfter(header) {
  const ms = /^\d+$/.test(header) ? header * 1_000 : Date.parse(header) - Date.now();
  return ms >= 0 ? Math.min(ms, 3_600_000) : undefined;
}
