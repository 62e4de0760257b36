/** Tests which values the log redacts and which it keeps. */
import * as assert from 'uvu/assert';
import { redactText, redactValue } from '../../../src/foundation/observability/redaction.ts';
import { test } from '../../support/suite.ts';

const SECRET = 'Tr0ub4dor-and-3';

test('redacts secrets anywhere in a string', () => {
  for (const text of [
    `connect to nats://ann:${SECRET}@host:4222 failed`,
    `https://ann:${SECRET}@a,https://b`,
    `postgres://a:p@${SECRET}@host/x`,
    `Authorization: Basic ${SECRET}`,
    `{"authorization":"Bearer ${SECRET}","x":1}`,
    `sent Bearer ${SECRET} to the server`,
    `password=${SECRET}, user=ann`,
    `dbPassword: "my ${SECRET} phrase"`,
    `'secret': '${SECRET} and more'`,
    `token="${SECRET} without its end`,
    `eyJhbGciOiJFUzI1NiJ9.eyJzdWIiOiJhbm4ifQ.${SECRET}`,
    `-----BEGIN EC PRIVATE KEY-----\n${SECRET.replaceAll('-', '+')}\n-----END EC PRIVATE KEY-----`,
  ]) {
    const shown = redactText(text);
    assert.not(shown.includes(SECRET), shown);
    assert.not(shown.includes(SECRET.replaceAll('-', '+')), shown);
    assert.ok(shown.includes('***'), shown);
  }
});

test('redaction leaves text without secrets unchanged', () => {
  for (const text of [
    'the token has expired',
    'malformed Basic credentials: expected NAME:PASSWORD in base64',
    'at file:///srv/node_modules/@nats-io/transport-node/lib/a.js:1:2\n    at x (/srv/@a/b.js:1)',
    'ann@example.com wrote',
    'http://host:7400/v1/kv/a',
  ])
    assert.is(redactText(text), text);
});

test('redacts secret fields by name at any depth, and limits the size of the copy', () => {
  const facts = {
    error: { message: 'x', details: { password: SECRET, nkeySecret: SECRET, count: 3 } },
    headers: [{ authorization: SECRET }],
    token: { raw: SECRET },
    tokens: 7,
    at: new Date(0),
    bytes: new Uint8Array(3),
    nothing: null,
  };
  assert.equal(redactValue(facts), {
    error: { message: 'x', details: { password: '***', nkeySecret: '***', count: 3 } },
    headers: [{ authorization: '***' }],
    token: '***',
    tokens: 7,
    at: new Date(0),
    bytes: '3 bytes',
    nothing: null,
  });
  const circle: Record<string, unknown> = {};
  circle['self'] = circle;
  assert.ok(JSON.stringify(redactValue(circle)).length < 200);
});

// Quadratic time would be hours for each of these, which the runner reports as a hang.
test('redacts megabytes of text that almost matches everywhere', () => {
  for (const text of ['a@'.repeat(2e6), 'x://'.repeat(1e6), 'basic '.repeat(1e6)])
    assert.ok(redactText(text) === text);
  for (const text of ['password='.repeat(5e5), `https://${'a'.repeat(4e6)}@`])
    assert.ok(redactText(text).length < 100);
});

test.run();
