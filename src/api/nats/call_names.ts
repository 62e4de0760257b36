/** Maps NATS call names, such as `lease-keep-alive`, to client protocol opcodes. */
import { OPCODE } from '../../wire/client/client_frames.ts';

/** Connection and stream control opcodes, which are not exposed as calls. */
const OF_CONNECTIONS: ReadonlySet<number> = new Set([
  OPCODE.HELLO,
  OPCODE.PING,
  OPCODE.PONG,
  OPCODE.TRACE,
  OPCODE.CANCEL,
  OPCODE.CREDIT,
]);
/** Opcodes from this value up are sent by the server. */
const FIRST_OF_NODES = OPCODE.WELCOME;

export const OPCODE_OF_CALL: ReadonlyMap<string, number> = new Map(
  Object.entries(OPCODE)
    .filter(([, opcode]) => opcode < FIRST_OF_NODES && !OF_CONNECTIONS.has(opcode))
    .map(([name, opcode]) => [name.toLowerCase().replaceAll('_', '-'), opcode]),
);
