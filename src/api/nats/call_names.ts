/** The requests of the client protocol by the names under which they are called over NATS: `lease-keep-alive`. */
import { OPCODE } from '../../wire/client/client_frames.ts';

/** They concern a connection, or a stream on one. */
const OF_CONNECTIONS: ReadonlySet<number> = new Set([
  OPCODE.HELLO,
  OPCODE.PING,
  OPCODE.PONG,
  OPCODE.TRACE,
  OPCODE.CANCEL,
  OPCODE.CREDIT,
]);
/** From here on the frames of nodes. */
const FIRST_OF_NODES = OPCODE.WELCOME;

export const OPCODE_OF_CALL: ReadonlyMap<string, number> = new Map(
  Object.entries(OPCODE)
    .filter(([, opcode]) => opcode < FIRST_OF_NODES && !OF_CONNECTIONS.has(opcode))
    .map(([name, opcode]) => [name.toLowerCase().replaceAll('_', '-'), opcode]),
);
