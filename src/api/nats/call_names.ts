/** Maps NATS call names, such as `lease-keep-alive`, to client protocol opcodes. */
import { OPCODE } from '../../wire/client/client_frames.ts';

/** Connection and stream control opcodes, which are not exposed as calls. */
const CONTROL_OPCODES: ReadonlySet<number> = new Set([
  OPCODE.HELLO,
  OPCODE.PING,
  OPCODE.PONG,
  OPCODE.TRACE,
  OPCODE.CANCEL,
  OPCODE.CREDIT,
]);
/** Opcodes from this value up are sent by the server. */
const FIRST_SERVER_OPCODE = OPCODE.WELCOME;

export const OPCODE_BY_CALL: ReadonlyMap<string, number> = new Map(
  Object.entries(OPCODE)
    .filter(([, opcode]) => opcode < FIRST_SERVER_OPCODE && !CONTROL_OPCODES.has(opcode))
    .map(([name, opcode]) => [name.toLowerCase().replaceAll('_', '-'), opcode]),
);
