/**
 * `kvorum/sim`: the deterministic simulator, for testing code that uses a store.
 * docs/guide/testing_your_app.md shows how.
 */

export type { ReadRouting } from './client/cluster/read_router.ts';
export { KvError } from './foundation/errors.ts';
export type { Random } from './foundation/ports.ts';
export type { ConfigInput } from './foundation/settings/config.ts';
export type { Configuration, Member, NodeId } from './raft/types.ts';
export { type SchedulerLimits, SimulationError } from './sim/core/scheduler.ts';
export { SeededRandom } from './sim/core/seeded_random.ts';
export type { Lane, TraceEvent, TraceKind } from './sim/core/trace.ts';
export type { CheckResult, Undecided, Verdict } from './sim/history/check_result.ts';
export { pictureHtml } from './sim/history/html_diagram.ts';
export { type CheckOptions, checkHistory } from './sim/history/linearizability.ts';
export {
  type EventType,
  type HistoryEvent,
  type Operation,
  operationsOf,
  parseHistory,
} from './sim/history/model/history.ts';
export type { JsonValue } from './sim/history/model/json_value.ts';
export { MODEL_NAMES, MODELS, type Model, type RegisterAction } from './sim/history/model/models.ts';
export { resultText, sceneOfResult } from './sim/history/report.ts';
export type { Scene, SceneArrow, SceneOperation } from './sim/history/scene.ts';
export type { Violation as LinearizabilityViolation } from './sim/history/search/violation.ts';
export type { TxnAnomaly } from './sim/history/transactions/txn_graph.ts';
export type { LinkFault } from './sim/machines/node_network.ts';
export type { DiskSpeed, SimDisk } from './sim/machines/sim_disk.ts';
export type { NodeStateName, SimNode } from './sim/machines/sim_node.ts';
export type { StreamFault } from './sim/machines/streams.ts';
export {
  type ClientOptions,
  type ClockSetting,
  type SimClient,
  World,
  type WorldOptions,
} from './sim/world.ts';
export type { LossRule } from './storage/disk/memory_disk.ts';
