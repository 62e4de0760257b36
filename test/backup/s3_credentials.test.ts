/** Tests AWS profiles and temporary credentials against stubs of S3, STS and a container's service. */
import { writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import { buffer } from 'node:stream/consumers';
import * as assert from 'uvu/assert';
import type { ArchiveTarget } from '../../src/backup/archive/archive_target.ts';
import { openTarget } from '../../src/backup/targets/open_target.ts';
import { CredentialSource } from '../../src/backup/targets/s3_credentials.ts';
import { failureOf } from '../support/outcomes.ts';
import { temporaryDirectory } from '../support/processes.ts';
import { test } from '../support/suite.ts';
import { eventually } from '../support/waiting.ts';
import { ACCESS_KEY, portsWithoutBackoff, S3Stub, SECRET_KEY, signatureProblem } from './s3_stub.ts';

const MINUTE_MS = 60_000;
const KEYS = `aws_access_key_id = ${ACCESS_KEY}\naws_secret_access_key = ${SECRET_KEY}\n`;
const KEY_FIELDS = { AccessKeyId: ACCESS_KEY, SecretAccessKey: SECRET_KEY };

interface Lab {
  readonly stub: S3Stub;
  readonly home: string;
  /** The credential service. It issues the tokens `token-1`, `token-2`, ..., each valid for an hour. */
  readonly url: string;
  /** The requests to the service: the session token that signed each, or `-`, and its body. */
  readonly asked: string[];
  /** How the service treats the next requests. */
  faults: (number | 'hang')[];
  nowMs: number;
  open(config: string, env?: Record<string, string>): Promise<ArchiveTarget>;
}

async function withLab(use: (lab: Lab) => Promise<void>): Promise<void> {
  let issued = 0;
  const service = createServer(async (request, response) => {
    const body = await buffer(request);
    lab.asked.push(`${request.headers['x-amz-security-token'] ?? '-'} ${body}`);
    const isForged =
      body.includes('Action=AssumeRole&') && signatureProblem(request, new URL(lab.url), body, 'sts');
    const fault = isForged ? 403 : lab.faults.shift();
    if (fault === 'hang') return;
    if (fault !== undefined) return void response.writeHead(fault).end();
    const Token = `token-${++issued}`;
    lab.stub.sessionToken = Token;
    const fields = { ...KEY_FIELDS, Expiration: new Date(lab.nowMs + 60 * MINUTE_MS).toISOString() };
    const xml = Object.entries({ ...fields, SessionToken: Token }).map(
      ([tag, text]) => `<${tag}>${text}</${tag}>`,
    );
    response.end(request.method === 'GET' ? JSON.stringify({ ...fields, Token }) : xml.join(''));
  });
  await new Promise<void>((resolve) => service.listen(0, '127.0.0.1', resolve));
  const ports = portsWithoutBackoff();
  const lab: Lab = {
    ...{ stub: await S3Stub.start(), home: temporaryDirectory(), asked: [], faults: [], nowMs: Date.now() },
    url: `http://127.0.0.1:${(service.address() as AddressInfo).port}/`,
    open: (config, env = {}) => {
      writeFileSync(join(lab.home, 'config'), config);
      return openTarget('s3://bucket', {
        ports: { ...ports, clock: { ...ports.clock, wallMs: () => lab.nowMs } },
        env: {
          ...{ ...lab.stub.env, AWS_ACCESS_KEY_ID: '', AWS_CONFIG_FILE: join(lab.home, 'config') },
          ...{ AWS_ENDPOINT_URL_STS: lab.url, AWS_CONTAINER_CREDENTIALS_FULL_URI: lab.url, ...env },
        },
      });
    },
  };
  try {
    await use(lab);
  } finally {
    service.closeAllConnections();
    service.close();
    await lab.stub.stop();
  }
}

const put = (target: ArchiveTarget): Promise<void> => target.put('a', Buffer.from('content'));

/** Returns a `credential_process` setting whose program prints `output`. */
function processSetting({ home }: Lab, output: string, exitCode = 0): string {
  const file = join(home, 'a program.cjs');
  writeFileSync(file, `console.log(${JSON.stringify(output)}); process.exitCode = ${exitCode};`);
  return `credential_process = "${process.execPath}" "${file}" --password hidden\n`;
}

test('assumes the role of an AWS profile with the credentials of its source profile', () =>
  withLab(async (lab) => {
    writeFileSync(join(lab.home, 'token'), 'account\n');
    const options = 'external_id = a&b\nduration_seconds = 900\nrole_session_name = mine\n';
    const cases: readonly (readonly [string, RegExp])[] = [
      [
        `source_profile = base\n${options}[profile base]\n${KEYS}`,
        /^- Action=AssumeRole&.*RoleArn=last&RoleSessionName=mine&DurationSeconds=900&ExternalId=a%26b$/,
      ],
      [`source_profile = default\n${KEYS}`, /^- Action=AssumeRole&.*RoleArn=last&/],
      [
        `source_profile = b\n[profile b]\nrole_arn = first\nsource_profile = c\n[profile c]\n${KEYS}`,
        /^- .*RoleArn=first&.*\ntoken-\d+ .*RoleArn=last&/,
      ],
      ['credential_source = EcsContainer\n', /^- \ntoken-\d+ .*RoleArn=last&/],
      [`web_identity_token_file = ${join(lab.home, 'token')}\n`, /^- .*RoleArn=last&.*Token=account$/],
    ];
    for (const [settings, requests] of cases) {
      await put(await lab.open(`[default]\nrole_arn = last\n${settings}`));
      assert.match(lab.asked.splice(0).join('\n'), requests);
    }
    assert.is(lab.stub.requests.length, cases.length);
  }));

test('uses the AWS credentials that credential_process prints', () =>
  withLab(async (lab) => {
    lab.stub.sessionToken = 'printed';
    const output = JSON.stringify({ Version: 1, ...KEY_FIELDS, SessionToken: 'printed', Expiration: null });
    await put(await lab.open(`[default]\n${processSetting(lab, output)}`));
    assert.equal([lab.stub.objects.size, lab.asked], [1, []]);
  }));

test('names the setting and tries no other identity when an AWS profile is unusable', () =>
  withLab(async (lab) => {
    const role = 'role_arn = r\n';
    const cases: readonly (readonly [string, RegExp])[] = [
      [`${role}${KEYS}`, /role_arn needs/],
      [`${role}source_profile = none\n`, /source_profile "none"/],
      [`${role}source_profile = b\n[profile b]\n${role}source_profile = default\n`, /source_profile .*cycle/],
      [`${role}source_profile = default\ncredential_source = EcsContainer\n${KEYS}`, /role_arn needs/],
      [`${role}source_profile = default\nmfa_serial = m\n${KEYS}`, /mfa_serial/],
      [`${role}credential_source = Environment\n`, /credential_source "Environment"/],
      [`${role}credential_source = Other\n`, /credential_source "Other"/],
      ['sso_session = work\n', /sso_session.*credential_process/],
    ];
    for (const [settings, message] of cases) {
      const error = await failureOf(put(await lab.open(`[default]\n${settings}`)));
      assert.match(`${error.code} ${error.message}`, new RegExp(`^CONFIG_INVALID .*${message.source}`));
    }
    assert.equal([lab.stub.requests, lab.asked], [[], []]);
  }));

test('reports a failed credential_process without its arguments or output', () =>
  withLab(async (lab) => {
    const { clock } = portsWithoutBackoff();
    const context = {
      clock,
      signal: new AbortController().signal,
      send: async () => Promise.reject(new Error('sent')),
    };
    const cases = [
      ['hidden', 0, /no valid credentials/],
      [JSON.stringify({ Version: 1, ...KEY_FIELDS }), 3, /status 3/],
      [JSON.stringify({ Version: 1, ...KEY_FIELDS, Expiration: '2020-01-01T00:00:00Z' }), 0, /expired/],
    ] as const;
    for (const [output, exitCode, problem] of cases) {
      await lab.open(`[default]\n${processSetting(lab, output, exitCode)}`);
      const env = { HOME: lab.home, AWS_CONFIG_FILE: join(lab.home, 'config') };
      const { message } = await failureOf(new CredentialSource({ ...context, env }).get());
      assert.match(message, new RegExp(`credential_process.*${problem.source}`));
      assert.not.match(message, /hidden/);
    }
  }));

test('fetches credentials from the ECS agent when the task has a relative credentials URI', async () => {
  const urls: string[] = [];
  const source = new CredentialSource({
    env: { HOME: '/nonexistent', AWS_CONTAINER_CREDENTIALS_RELATIVE_URI: '/v2/credentials/id' },
    clock: portsWithoutBackoff().clock,
    signal: new AbortController().signal,
    // Records the request instead of sending it.
    send: async ({ url }) => {
      urls.push(String(url));
      return { status: 200, bytes: Buffer.from(JSON.stringify(KEY_FIELDS)) };
    },
  });
  assert.is((await source.get()).accessKeyId, ACCESS_KEY);
  assert.equal(urls, ['http://169.254.170.2/v2/credentials/id']);
});

test('retries a failing credential service and shares one request among concurrent calls', () =>
  withLab(async (lab) => {
    lab.faults = [500, 429];
    const target = await lab.open('');
    await put(target);
    assert.is(lab.asked.splice(0).length, 3);
    lab.nowMs += 61 * MINUTE_MS;
    await Promise.all([put(target), put(target), put(target)]);
    assert.is(lab.asked.length, 1);
  }));

test('uses cached credentials until they expire when the credential service is down', () =>
  withLab(async (lab) => {
    const target = await lab.open('');
    await put(target);
    lab.nowMs += 56 * MINUTE_MS;
    lab.faults = Array.from({ length: 100 }, () => 500);
    for (let count = 0; count < 5; count++) await put(target);
    await eventually('a refresh', () => lab.asked.length === 2 || undefined);
    lab.nowMs += 5 * MINUTE_MS;
    assert.match((await failureOf(put(target))).message, /FULL_URI: it answered 500/);
    lab.faults = [];
    await put(target);
    lab.nowMs += 56 * MINUTE_MS;
    lab.faults = ['hang'];
    await put(target);
    target.close();
  }));

test('fetches new credentials when S3 reports that the token has expired', () =>
  withLab(async (lab) => {
    const target = await lab.open('');
    lab.stub.fault = ({ headers }) =>
      headers['x-amz-security-token'] === 'token-1' ? [400, 'ExpiredToken'] : 'none';
    await put(target);
    lab.stub.fault = () => [400, 'ExpiredToken'];
    assert.is((await failureOf(put(target))).code, 'PERMISSION_DENIED');
    assert.is(lab.asked.length, 3);
  }));

test('reports a retryable error when the keys vanish from the AWS credentials file', () =>
  withLab(async (lab) => {
    const target = await lab.open(`[default]\n${KEYS}`, { AWS_CONTAINER_CREDENTIALS_FULL_URI: '' });
    await put(target);
    writeFileSync(join(lab.home, 'config'), '');
    lab.nowMs += 2 * MINUTE_MS;
    assert.is((await failureOf(put(target))).code, 'UNAVAILABLE');
  }));

test.run();
