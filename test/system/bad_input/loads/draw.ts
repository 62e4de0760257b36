/** Draws a round of loads from a seed. */
import { SeededRandom } from '../../../support/random.ts';
import { RECIPES } from './call_loads.ts';
import { APIS, type Api, type Load, STORED_COUNTS } from './load.ts';

/** Loads that run at once. */
export interface Round {
  /** How long a call of the loads may queue, if that is longer than usual. The small calls get no more. */
  readonly queueMs?: number;
  readonly loads: readonly Load[];
  /** Whether authentication is enabled. */
  readonly isSecured: boolean;
}

/** A node has fewer descriptors than the largest of these. */
const CONNECTIONS = [2, 32, 300, 2_000];
const CALLERS = [1, 8, 64, 1_000];
/** These two spare the test's own process, which holds every call and every upload. */
const MAX_CALLERS = 8_000;
const MAX_UPLOAD_BYTES = 640e6;

export function apisOf(name: string): Api[] {
  const recipe = RECIPES.get(name);
  if (recipe === undefined)
    throw new Error(`unknown load ${name}, allowed: ${[...RECIPES.keys()].join(', ')}`);
  return (Object.keys(APIS) as Api[]).filter((api) => recipe[APIS[api]] && !recipe.notOver?.includes(api));
}

/** @param given Replaces what is drawn, and makes it a round of one load. */
export function drawRound(seed: number, given: Partial<Load> = {}): Round {
  const random = new SeededRandom(seed);
  const isSecured = random.chance(0.25);
  const count = Object.keys(given).length === 0 ? random.pick([1, 2, 3]) : 1;
  const loads = Array.from({ length: count }, () => drawLoad(random, given));
  return { loads, isSecured: isSecured || loads.some(({ name }) => RECIPES.get(name)!.needsLogin) };
}

function drawLoad(random: SeededRandom, given: Partial<Load>): Load {
  // Calls that move data come up more often.
  const names = [...RECIPES].flatMap(([name, { values }]) => (values ? [name, name, name] : [name]));
  const name =
    given.name ?? random.pick(names.filter((one) => !given.api || apisOf(one).includes(given.api)));
  const api = given.api ?? random.pick(apisOf(name));
  if (!apisOf(name).includes(api)) throw new Error(`${name} is offered only over ${apisOf(name).join(', ')}`);
  const { values } = RECIPES.get(name)!;
  const bytes = given.bytes ?? (values ? random.pick([...STORED_COUNTS.keys()]) : 10);
  if (!STORED_COUNTS.has(bytes)) throw new Error(`bytes is ${bytes}, allowed: ${[...STORED_COUNTS.keys()]}`);
  const isPut = name.startsWith('write:write:put');
  // Any other upload is a transaction of many values, and JSON takes several times its size to write.
  const uploadBytes = isPut ? bytes : Math.min(10e6, STORED_COUNTS.get(bytes)! * (bytes + 200));
  const isJson = api === 'gateway' || api === 'natsJson' || (APIS[api] === 'rest' && !isPut);
  const uploads = MAX_UPLOAD_BYTES / (isJson ? 4 * uploadBytes : uploadBytes);
  const maxCallers = Math.min(MAX_CALLERS, values === 'sends' ? uploads : MAX_CALLERS);
  const connections = given.connections ?? Math.min(random.pick(CONNECTIONS), Math.floor(maxCallers));
  // HTTP/1.1 has one call at a time on a connection.
  const most = api === 'rest' || api === 'gateway' ? 1 : Math.max(1, Math.floor(maxCallers / connections));
  const callers = given.callers ?? Math.min(random.pick(CALLERS), most);
  return { name, api, bytes, connections, callers, stalls: given.stalls ?? random.chance(0.2) };
}

export function describeRound({ loads, isSecured }: Round): string {
  const described = loads.map(
    ({ name, api, bytes, connections, callers, stalls }) =>
      `${name} over ${api}, ${bytes} B, ${connections} × ${callers} callers${stalls ? ' that stall' : ''}`,
  );
  return `${described.join(' + ')}${isSecured ? ', with logins' : ''}`;
}
