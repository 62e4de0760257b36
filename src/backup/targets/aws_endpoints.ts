/**
 * Chooses the URLs of S3 and STS from the AWS settings.
 *
 * Invariant: a setting that chooses the host is obeyed or refused, because the default is AWS itself.
 */
import { isIP } from 'node:net';
import { KvError } from '../../foundation/errors.ts';
import { type Environment, envValue, profileOf, regionOf, serviceSettings } from './aws_settings.ts';

const invalid = (message: string): KvError => new KvError('CONFIG_INVALID', message);

/** The domains of the partitions that AWS runs apart, by the first word of their regions. */
const DOMAINS: ReadonlyMap<string | undefined, string> = new Map([
  ['cn', 'amazonaws.com.cn'],
  ['eusc', 'amazonaws.eu'],
]);

const awsHost = (service: string, region: string): string =>
  `${service}.${region}.${DOMAINS.get(region.split('-')[0]) ?? 'amazonaws.com'}`;

const isOn = (env: Environment, name: string): boolean =>
  (envValue(env, `AWS_${name.toUpperCase()}`) ?? serviceSettings(env).get(name))?.toLowerCase() === 'true';

/**
 * Returns the custom endpoint, or undefined to use AWS.
 * @param takesShared Whether an endpoint for all services counts.
 */
function endpointOf(env: Environment, service: 'S3' | 'STS', takesShared: boolean): URL | undefined {
  const setting = (name: string): string | undefined => serviceSettings(env).get(name);
  const text =
    envValue(env, `AWS_ENDPOINT_URL_${service}`) ??
    (takesShared ? envValue(env, 'AWS_ENDPOINT_URL') : undefined) ??
    setting(`${service.toLowerCase()}.endpoint_url`) ??
    (takesShared ? setting('endpoint_url') : undefined);
  if (text === undefined) return undefined;
  if (isOn(env, 'ignore_configured_endpoint_urls'))
    throw invalid(
      `ignore_configured_endpoint_urls is true, but ${service} has an endpoint: remove that, or set AWS_IGNORE_CONFIGURED_ENDPOINT_URLS=false`,
    );
  if (/^https?:\/\//i.test(text) && URL.canParse(text)) return new URL(text);
  throw invalid(
    `the endpoint of the object store (AWS_ENDPOINT_URL_${service} or endpoint_url) must be a URL: https://HOST:PORT`,
  );
}

/** @throws KvError CONFIG_INVALID */
export function stsUrl(env: Environment, takesShared: boolean): URL {
  const endpoint = endpointOf(env, 'STS', takesShared);
  if (endpoint !== undefined) return endpoint;
  const variant = ['use_fips_endpoint', 'use_dualstack_endpoint'].find((name) => isOn(env, name));
  if (variant === undefined) return new URL(`https://${awsHost('sts', regionOf(env))}/`);
  throw invalid(`${variant} is not supported for roles: name that endpoint in AWS_ENDPOINT_URL_STS`);
}

/** The AWS host of S3. A mistyped profile would lead there in place of its own endpoint. */
function s3Host(env: Environment, isVirtual: boolean): string {
  const profile = profileOf(env);
  if (profile !== 'default' && serviceSettings(env).size === 0)
    throw invalid(`the AWS profile ${JSON.stringify(profile)} is missing or empty: correct AWS_PROFILE`);
  const isFips = isOn(env, 'use_fips_endpoint');
  const stack =
    isOn(env, 'use_dualstack_endpoint') || isOn(env, 's3.use_dualstack_endpoint') ? '.dualstack' : '';
  if (!isOn(env, 's3.use_accelerate_endpoint'))
    return awsHost(`s3${isFips ? '-fips' : ''}${stack}`, regionOf(env));
  if (isVirtual && !isFips) return `s3-accelerate${stack}.amazonaws.com`;
  throw invalid(
    "use_accelerate_endpoint works neither with FIPS nor with the bucket's name in the path: remove it",
  );
}

/**
 * By default the bucket is in the path for custom endpoints, and for names with dots, which the TLS
 * certificate does not cover. It always is where it cannot be part of a host name.
 * @throws KvError CONFIG_INVALID
 */
export function bucketUrl(env: Environment, bucket: string): string {
  const endpoint = endpointOf(env, 'S3', true);
  const style = serviceSettings(env).get('s3.addressing_style') ?? 'auto';
  if (!['auto', 'path', 'virtual'].includes(style))
    throw invalid(`addressing_style is ${JSON.stringify(style)}, allowed: auto, path, virtual`);
  const isVirtual =
    endpoint === undefined
      ? style !== 'path' && /^[a-z\d-]+$/.test(bucket)
      : style === 'virtual' && /^[a-z\d.-]+$/.test(bucket) && !isIP(endpoint.hostname.replace(/[[\]]/g, ''));
  const url = endpoint ?? new URL(`https://${s3Host(env, isVirtual)}`);
  if (isVirtual) url.hostname = `${bucket}.${url.hostname}`;
  return `${url.href.replace(/\/+$/, '')}/${isVirtual ? '' : `${bucket}/`}`;
}
