/** Locations of the Prometheus and Grafana deployment files. */
import { fileURLToPath } from 'node:url';

const folder = (name: string): string =>
  fileURLToPath(new URL(`../../../../deploy/${name}/`, import.meta.url));

export const PROMETHEUS_FOLDER = folder('prometheus');
export const GRAFANA_FOLDER = folder('grafana');
