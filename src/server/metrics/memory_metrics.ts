/** Metrics of the store's memory budget and its parts. */
import type { Metrics, Sample } from '../../foundation/observability/metrics/registry.ts';
import type { StoreMemory } from '../../storage/process_memory.ts';

export function addMemoryMetrics(metrics: Metrics, memory: StoreMemory): void {
  const usage = metrics.perScrape(() => memory.usage());
  const byPart = (field: 'heldBytes' | 'limitBytes'): Sample<number>[] =>
    usage().map((one) => ({ labels: { part: one.part }, value: one[field] }));
  metrics.gauge('kvorum_memory_budget_bytes', 'Memory budget of the store.', () => memory.plan.memoryBytes);
  metrics.gauge('kvorum_memory_held_bytes', 'Memory that a part holds.', () => byPart('heldBytes'));
  metrics.gauge('kvorum_memory_limit_bytes', 'Memory that a part may hold.', () => byPart('limitBytes'));
}
