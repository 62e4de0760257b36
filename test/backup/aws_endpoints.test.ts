/** Tests which hosts the AWS settings choose. No request is sent. */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import { bucketUrl } from '../../src/backup/targets/aws_endpoints.ts';
import { CredentialSource } from '../../src/backup/targets/s3_credentials.ts';
import { failureOf, failureOfSync } from '../support/outcomes.ts';
import { temporaryDirectory } from '../support/processes.ts';
import { test } from '../support/suite.ts';
import { portsWithoutBackoff } from './s3_stub.ts';

type Variables = Record<string, string>;

const STORE = 'endpoint_url = https://store.test';
const OTHER = 'endpoint_url = https://other.test';
const VIRTUAL = 's3 =\n  addressing_style = virtual';
const SERVICES = `services = mine\n[services mine]\nsqs =\n  ${OTHER}\ns3 =\n  ${STORE}`;

function envOf(profile: string, variables: Variables = {}): Variables {
  const HOME = temporaryDirectory();
  writeFileSync(join(HOME, 'config'), `[default]\n${profile}\n`);
  return { HOME, AWS_CONFIG_FILE: join(HOME, 'config'), AWS_REGION: 'us-east-2', ...variables };
}

const URLS: [profile: string, url: string, variables?: Variables, bucket?: string][] = [
  ['', 'https://b-1.s3.us-east-2.amazonaws.com/'],
  ['', 'https://b-1.s3.cn-north-1.amazonaws.com.cn/', { AWS_REGION: 'cn-north-1' }],
  ['', 'https://b-1.s3.eusc-de-east-1.amazonaws.eu/', { AWS_REGION: 'eusc-de-east-1' }],
  ['', 'https://s3.us-east-2.amazonaws.com/b.1/', {}, 'b.1'],
  ['', 'https://s3.us-east-2.amazonaws.com/B_1/', {}, 'B_1'],
  [`${OTHER}\n${SERVICES}`, 'https://store.test/b-1/'],
  [SERVICES.replaceAll('\n', '\r\n'), 'https://store.test/b-1/'],
  [SERVICES, 'https://env.test/b-1/', { AWS_ENDPOINT_URL: 'https://env.test' }],
  [`s3 =\n\t${STORE}`, 'https://store.test/b-1/'],
  [`  sqs =\n    ${OTHER}\n  ${STORE}`, 'https://store.test/b-1/'],
  ['endpoint_url: https://store.test', 'https://store.test/b-1/'],
  [`[profile "my store"]\n${STORE}`, 'https://store.test/b-1/', { AWS_DEFAULT_PROFILE: 'my store' }],
  [STORE, 'https://store.test/b-1/', { AWS_CONFIG_FILE: '~/config' }],
  [`${STORE}:9000/s3\n${VIRTUAL}`, 'https://b-1.store.test:9000/s3/'],
  [`${VIRTUAL}\n${SERVICES}`, 'https://b-1.store.test/'],
  [`${SERVICES}\n  addressing_style = virtual`, 'https://b-1.store.test/'],
  [`endpoint_url = http://[::1]:9000\n${VIRTUAL}`, 'http://[::1]:9000/b-1/'],
  [`endpoint_url = http://127.0.0.1\n${VIRTUAL}`, 'http://127.0.0.1/b-1/'],
  ['s3 =\n  addressing_style = path', 'https://s3.us-east-2.amazonaws.com/b-1/'],
  ['use_fips_endpoint = True', 'https://b-1.s3-fips.us-east-2.amazonaws.com/'],
  ['use_fips_endpoint = true', 'https://b-1.s3.us-east-2.amazonaws.com/', { AWS_USE_FIPS_ENDPOINT: 'false' }],
  ['', 'https://b-1.s3.dualstack.us-east-2.amazonaws.com/', { AWS_USE_DUALSTACK_ENDPOINT: 'true' }],
  ['s3 =\n  use_dualstack_endpoint = true', 'https://b-1.s3.dualstack.us-east-2.amazonaws.com/'],
  ['s3 =\n  use_accelerate_endpoint = true', 'https://b-1.s3-accelerate.amazonaws.com/'],
];
for (const [profile, url, variables, bucket = 'b-1'] of URLS)
  test(`chooses ${url} when the settings are ${JSON.stringify([profile, variables])}`, () => {
    assert.is(bucketUrl(envOf(profile, variables), bucket), url);
  });

const REFUSALS: [profile: string, problem: string, variables?: Variables][] = [
  ['services = absent', '[services absent]'],
  [STORE, '"mistyped"', { AWS_PROFILE: 'mistyped' }],
  ['s3 =\n  addressing_style = virtal', 'addressing_style'],
  [STORE, 'ignore_configured_endpoint_urls', { AWS_IGNORE_CONFIGURED_ENDPOINT_URLS: 'true' }],
  ['use_fips_endpoint = true\ns3 =\n  use_accelerate_endpoint = true', 'use_accelerate_endpoint'],
];
for (const [profile, problem, variables] of REFUSALS)
  test(`refuses the settings when the problem is ${problem}`, () => {
    const { code, message } = failureOfSync(() => bucketUrl(envOf(profile, variables), 'b-1'));
    assert.is(code, 'CONFIG_INVALID');
    assert.match(message, problem);
  });

/** Returns the host that would get a web identity token, or the error. */
async function tokenHostOf(profile: string, variables?: Variables): Promise<string> {
  const base = envOf(profile, variables);
  const env = { ...base, AWS_ROLE_ARN: 'role', AWS_WEB_IDENTITY_TOKEN_FILE: base['AWS_CONFIG_FILE'] };
  let host: string | undefined;
  const source = new CredentialSource({
    env,
    clock: portsWithoutBackoff().clock,
    signal: new AbortController().signal,
    send: ({ url }) => {
      host = url.host;
      return Promise.reject(new Error('not sent'));
    },
  });
  const { message } = await failureOf(() => source.get());
  return host ?? message;
}

test('sends a web identity token only to an endpoint that is set for STS', async () => {
  assert.is(await tokenHostOf(`${SERVICES}\nsts =\n  endpoint_url = https://sts.test`), 'sts.test');
  assert.is(await tokenHostOf(STORE), 'sts.us-east-2.amazonaws.com');
  assert.is(await tokenHostOf('', { AWS_REGION: 'eusc-de-east-1' }), 'sts.eusc-de-east-1.amazonaws.eu');
  assert.match(await tokenHostOf('use_fips_endpoint = true'), /use_fips_endpoint.*AWS_ENDPOINT_URL_STS/);
});

test.run();
