/** The requests of the etcd API. They follow its table of methods, so a new method is included. */
import type { AnyMessageType } from '../../../../src/api/etcd/protobuf/message_type.ts';
import { etcdMethods } from '../../../../src/api/etcd/services/methods.ts';
import { realPorts } from '../../../../src/foundation/real_ports.ts';
import { parseConfig } from '../../../../src/foundation/settings/config.ts';
import { ByteWriter } from '../../../../src/wire/bytes/varint.ts';
import { FakeService } from '../../../api/fake_service.ts';
import { type Inputs, PREFIX, repeated } from './inputs.ts';

/** Only their paths and message types are of use. */
export const ETCD_METHODS = etcdMethods(
  { service: new FakeService(), limits: parseConfig({}).limits, etcdVersion: '' },
  realPorts(),
);

/** Returns a message of this type in the JSON of etcd's gateway. */
export function etcdMessage(inputs: Inputs, type: AnyMessageType, depth = 0): Record<string, unknown> {
  const message: Record<string, unknown> = {};
  const groups = new Set<string | undefined>();
  for (const field of type.fields) {
    const isWanted =
      field.name === 'key' || inputs.chance(field.kind === 'message' && depth < 5 ? 0.5 : 0.25);
    if (!isWanted || depth > 6 || (field.oneof !== undefined && groups.has(field.oneof))) continue;
    groups.add(field.oneof);
    const value = (): unknown => {
      if (field.message !== undefined) return etcdMessage(inputs, field.message(), depth + 1);
      if (field.kind === 'bytes') return Buffer.from(inputs.key()).toString('base64');
      if (field.kind === 'string') return inputs.text();
      if (field.kind === 'bool') return inputs.chance(0.5);
      const number =
        inputs.chance(0.1) && field.kind !== 'uint32' && !/uint/i.test(field.kind) ? -1 : inputs.number();
      return field.kind.endsWith('64') ? number : number % 2 ** 31;
    };
    message[field.name] = field.repeated ? inputs.list(3, value) : value();
  }
  return message;
}

/** Repeats one of the first fields with the shortest value, or packs a long list into one. */
export function protobufFlood(inputs: Inputs, maxBytes: number): Buffer {
  const tag = ((1 + inputs.below(3)) << 3) | 2;
  const item = Uint8Array.from(
    inputs.pick([
      [tag, 0],
      [tag, 2, 0x0a, 0],
      [tag, 2, 0x22, 0],
      [tag, 6, 0x0a, 4, 0x0a, 2, ...Buffer.from(PREFIX)],
      [0x78, 0],
    ]),
  );
  const bytes = repeated(item, item.length * inputs.floodCount(item.length, maxBytes));
  return inputs.chance(0.8)
    ? bytes
    : Buffer.concat([new ByteWriter().u8(tag).varint(bytes.length).finish(), bytes]);
}
