/**
 * gRPC server reflection, which lets clients such as grpcurl discover the methods. v1 and v1alpha differ only
 * in name.
 */
import { reflectionMessages } from '../messages/health.ts';
import { type ServiceTable, streaming } from '../method.ts';
import { type DescriptorFile, descriptorFiles } from '../protobuf/descriptor.ts';
import { CODE } from '../status.ts';

const PACKAGES = ['grpc.reflection.v1', 'grpc.reflection.v1alpha'];

/** @param services the services to list in addition to the reflection services */
export function reflectionServices(services: readonly ServiceTable[]): ServiceTable[] {
  const listed: ServiceTable[] = [...services];
  // Built lazily, because most clients never use reflection.
  let files: ReadonlyMap<string, DescriptorFile> | undefined;
  const reflections = PACKAGES.map((name) =>
    reflectionService(
      name,
      () => listed.map((service) => service.name),
      () => {
        files ??= descriptorFiles(listed);
        return files;
      },
    ),
  );
  listed.push(...reflections);
  return reflections;
}

function reflectionService(
  packageName: string,
  names: () => readonly string[],
  files: () => ReadonlyMap<string, DescriptorFile>,
): ServiceTable {
  const { ServerReflectionRequest, ServerReflectionResponse, ErrorResponse } =
    reflectionMessages(packageName);
  const respond = (
    request: ReturnType<typeof ServerReflectionRequest.create>,
  ): Partial<ReturnType<typeof ServerReflectionResponse.create>> => {
    const { file_by_filename: name, file_containing_symbol: symbol, list_services: list } = request;
    if (list !== undefined) {
      return { list_services_response: { service: names().map((one) => ({ name: one })) } };
    }
    const file =
      name === undefined
        ? [...files().values()].find(({ symbols }) => symbols.has(symbol ?? ''))
        : files().get(name);
    if (file === undefined) {
      const error_message = 'file, symbol or extension not found';
      return { error_response: ErrorResponse.create({ error_code: CODE.NOT_FOUND, error_message }) };
    }
    const file_descriptor_proto = withDependencies(file, files()).map(({ bytes }) => bytes);
    return { file_descriptor_response: { file_descriptor_proto } };
  };
  return {
    name: `${packageName}.ServerReflection`,
    methods: [
      streaming('ServerReflectionInfo', ServerReflectionRequest, ServerReflectionResponse, true, (call) => ({
        message: (request) =>
          call.send(
            ServerReflectionResponse.create({
              valid_host: request.host,
              original_request: request,
              ...respond(request),
            }),
          ),
        onHalfClose: () => call.end(),
        onClose: () => undefined,
        onDrain: () => undefined,
      })),
    ],
  };
}

/** Returns a file and its transitive dependencies. */
function withDependencies(
  file: DescriptorFile,
  files: ReadonlyMap<string, DescriptorFile>,
  found: DescriptorFile[] = [],
): DescriptorFile[] {
  if (found.includes(file)) return found;
  found.push(file);
  for (const name of file.dependencies) {
    const other = files.get(name);
    if (other !== undefined) withDependencies(other, files, found);
  }
  return found;
}
