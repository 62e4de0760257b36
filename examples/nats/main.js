// Uses Kvorum with nothing but a NATS client. docs/reference/nats.md lists all calls.
import { connect, createInbox, headers } from '@nats-io/transport-node';

const PREFIX = `kvorum.${process.env.KVORUM_NATS_CLUSTER ?? 'main'}.v1`;
const nats = await connect({ servers: process.env.NATS_URL ?? '127.0.0.1:4222' });

function check(message) {
  const problem = message.headers?.get('Nats-Service-Error');
  if (problem) throw Object.assign(new Error(problem), { code: message.headers.get('Kvorum-Code') });
  return message;
}

async function call(name, fields = {}, moreHeaders = {}) {
  const options = { timeout: 10_000, headers: headers() };
  options.headers.set('Content-Type', 'application/json');
  for (const [header, value] of Object.entries(moreHeaders)) options.headers.set(header, value);
  return check(await nats.request(`${PREFIX}.${name}`, JSON.stringify(fields), options)).json();
}

/** Yields changes, and throws as soon as it may have missed one. */
async function* watch(fields) {
  const reply = createInbox();
  const messages = nats.subscribe(reply);
  // A node sends heartbeats, so silence means that it is down.
  const silence = setTimeout(() => messages.unsubscribe(), 15_000);
  nats.publish(`${PREFIX}.watch`, JSON.stringify(fields), { reply });
  let sequence = 0;
  try {
    for await (const message of messages) {
      if (check(message).headers?.get('Kvorum-Sequence') !== String(++sequence)) break;
      silence.refresh();
      message.respond();
      if (message.data.length > 0) yield* message.json().events;
    }
    throw new Error('the watch lost a message or its node');
  } finally {
    clearTimeout(silence);
    messages.unsubscribe();
  }
}

// A value is text.
const key = 'nats/user';
const { revision } = await call('put', { key, value: JSON.stringify({ name: 'Ada' }) });
console.log('name:', JSON.parse((await call('get', { key })).value).name);

// Compare-and-set: only the first write finds the key unchanged.
for (const name of ['Grace', 'Edsger']) {
  const { succeeded } = await call('txn', {
    compare: [{ key, modRevision: revision }],
    then: [{ type: 'put', key, value: JSON.stringify({ name }) }],
  });
  console.log(`renamed to ${name}:`, succeeded);
}

// With an Idempotency-Key, a write that is sent twice is applied once.
const { session } = await call('session-open');
const count = { then: [{ type: 'increment', key: 'nats/runs' }] };
for (const attempt of [1, 2]) {
  const { results } = await call('txn', count, { 'Idempotency-Key': `${session}.1` });
  console.log(`runs after attempt ${attempt}:`, results[0].value);
}
await call('session-close', { session });

await call('delete', { key });
for await (const event of watch({ prefix: 'nats/', from: revision })) {
  console.log(event.type, event.key);
  if (event.type === 'delete') break;
}
await nats.close();
