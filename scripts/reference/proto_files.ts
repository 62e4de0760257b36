/**
 * Writes the `.proto` files of the gRPC calls that a node serves. They are printed from the descriptors that
 * server reflection sends, so the two cannot differ.
 */
import {
  describeFiles,
  type FileDescription,
  LABEL_REPEATED,
  TYPES,
} from '../../src/api/etcd/protobuf/descriptor.ts';
import type { EtcdContext } from '../../src/api/etcd/services/etcd_context.ts';
import { etcdServices } from '../../src/api/etcd/services/methods.ts';
import { realPorts } from '../../src/foundation/real_ports.ts';
import { parseConfig } from '../../src/foundation/settings/config.ts';

type Message = FileDescription['message_type'][number];
type Field = Message['field'][number];

export const PROTO_FOLDER = 'docs/reference/proto';

const GENERATED = "// `npm run docs` generates this file from the node's own descriptors.";
const SCALAR_KINDS = ['int64', 'uint64', 'int32', 'uint32', 'bool', 'string', 'bytes'] as const;
const SCALARS = new Map(SCALAR_KINDS.map((kind) => [TYPES[kind], kind]));

const block = (head: string, lines: readonly string[]): string[] =>
  lines.length === 0 ? [`${head} {}`] : [`${head} {`, ...lines.map((line) => `  ${line}`), '}'];

const enumLines = ({ name, value }: Message['enum_type'][number]): string[] =>
  block(
    `enum ${name}`,
    value.map((one) => `${one.name} = ${one.number};`),
  );

function fileText(file: FileDescription): string {
  const typeName = (name: string): string => name.replace(`.${file.package}.`, '').replace(/^\./, '');
  const fieldLine = ({ label, type, type_name, name, number }: Field): string =>
    `${label === LABEL_REPEATED ? 'repeated ' : ''}${SCALARS.get(type) ?? typeName(type_name)} ${name} = ${number};`;
  const messageLines = ({ name, field, enum_type, oneof_decl }: Message): string[] => {
    const fieldsOf = (oneof?: number): string[] =>
      field.filter((one) => one.oneof_index === oneof).map(fieldLine);
    const oneofs = oneof_decl.flatMap((one, at) => block(`oneof ${one.name}`, fieldsOf(at)));
    return block(`message ${name}`, [...enum_type.flatMap(enumLines), ...fieldsOf(undefined), ...oneofs]);
  };
  const side = (isStream: boolean, name: string): string => `(${isStream ? 'stream ' : ''}${typeName(name)})`;
  const serviceLines = ({ name, method }: FileDescription['service'][number]): string[] =>
    block(
      `service ${name}`,
      method.map(
        (one) =>
          `rpc ${one.name}${side(one.client_streaming, one.input_type)} returns ${side(one.server_streaming, one.output_type)};`,
      ),
    );
  const parts = [
    [GENERATED, `syntax = "${file.syntax}";`],
    [`package ${file.package};`],
    [`option go_package = "kvorum/${file.package}";`],
    file.dependency.map((name) => `import "${name}";`),
    ...file.service.map(serviceLines),
    ...file.enum_type.map(enumLines),
    ...file.message_type.map(messageLines),
  ];
  return `${parts
    .filter((lines) => lines.length > 0)
    .map((lines) => lines.join('\n'))
    .join('\n\n')}\n`;
}

/** Leaves out health checks and reflection, whose files every gRPC library has. */
export function protoFiles(): Record<string, () => string> {
  // The tables of methods are only read, so no service stands behind them.
  const context = { service: {}, limits: parseConfig({}).limits, etcdVersion: '' } as EtcdContext;
  const services = etcdServices(context, realPorts()).filter(({ name }) => !name.startsWith('grpc.'));
  return Object.fromEntries(
    describeFiles(services).map((file) => [`${PROTO_FOLDER}/${file.name}`, () => fileText(file)]),
  );
}
