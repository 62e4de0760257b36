/**
 * Adapts the example Prometheus configuration to a test: substitutes addresses and files, and shortens the
 * intervals.
 */
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { parse, stringify } from 'yaml';
import { PROMETHEUS_FOLDER } from './deploy_files.ts';

const INTERVAL = '500ms';

interface PrometheusConfig {
  global: { scrape_interval: string; evaluation_interval: string };
  rule_files: string[];
  scrape_configs: {
    tls_config: { ca_file: string; cert_file: string; key_file: string };
    static_configs: { targets: string[]; labels: Record<string, string> }[];
  }[];
}

export interface ScrapeOptions {
  readonly endpoints: readonly string[];
  readonly caFile: string;
  readonly certFile: string;
  readonly keyFile: string;
  /** Additional rule files. */
  readonly rules?: readonly string[];
}

/** Writes the configuration file into `directory` and returns its path. */
export function writeExampleConfig(directory: string, scraped: ScrapeOptions): string {
  const { endpoints, caFile, certFile, keyFile, rules = [] } = scraped;
  const config = parse(readFileSync(join(PROMETHEUS_FOLDER, 'prometheus.yaml'), 'utf8')) as PrometheusConfig;
  config.global = { scrape_interval: INTERVAL, evaluation_interval: INTERVAL };
  config.rule_files = [...config.rule_files.map((file) => join(PROMETHEUS_FOLDER, file)), ...rules];
  const [job] = config.scrape_configs as [PrometheusConfig['scrape_configs'][0]];
  job.tls_config = { ca_file: caFile, cert_file: certFile, key_file: keyFile };
  job.static_configs = endpoints.map((endpoint, at) => ({
    targets: [endpoint],
    labels: { instance: `node-${at + 1}` },
  }));
  const file = join(directory, 'prometheus.yaml');
  writeFileSync(file, stringify(config));
  return file;
}
