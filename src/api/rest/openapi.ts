/**
 * The REST API's OpenAPI 3.1 document: `GET /v1/openapi.json`.
 *
 * It is generated from the route definitions, so it always matches their validation and responses.
 */
import * as z from 'zod';
import { VERSION } from '../../foundation/version.ts';
import { PROBLEM_TYPE } from '../http/request_limits.ts';
import { COMPONENTS, Problem } from './routing/components.ts';
import {
  BYTES_TYPE,
  COMMON_QUERY,
  IDEMPOTENCY_HEADER,
  JSON_TYPE,
  type ResponseSpec,
  type Route,
  type Shape,
} from './routing/route.ts';

type Json = Readonly<Record<string, unknown>>;

const TARGET = { target: 'draft-2020-12', io: 'input' } as const;
const SCHEMAS = '#/components/schemas/';
/** A parameter's location, OpenAPI's `in` field. */
type ParameterLocation = 'path' | 'query' | 'header';

export function openApiDocument(routes: readonly Route[]): Json {
  const paths: Record<string, Record<string, Json>> = {};
  for (const route of routes) {
    const methods = paths[route.path] ?? {};
    methods[route.method.toLowerCase()] = operationOf(route);
    paths[route.path] = methods;
  }
  return {
    openapi: '3.1.0',
    info: {
      title: 'Kvorum',
      version: VERSION,
      description: 'A replicated, ordered, transactional key-value store.',
    },
    servers: [{ url: '/' }],
    security: [{}, { basic: [] }, { bearer: [] }],
    paths,
    components: {
      schemas: componentSchemas(),
      securitySchemes: {
        basic: { type: 'http', scheme: 'basic' },
        bearer: { type: 'http', scheme: 'bearer', description: 'A token from `POST /v1/login`.' },
      },
    },
  };
}

function operationOf(route: Route): Json {
  const { operationId, summary, parameters, body, bytes, responses: answers, authenticates, isKeyed } = route;
  const { path, query, header } = parameters;
  const keyed = isKeyed ? [KEY_PARAMETER] : [];
  const responses = answers.map((answer) => [String(answer.status), responseOf(answer)] as const);
  return {
    operationId,
    summary,
    parameters: [
      ...parametersIn('path', path),
      ...parametersIn('query', { ...query, ...COMMON_QUERY }),
      ...parametersIn('header', header),
      ...keyed,
    ],
    ...(authenticates && { security: [{ basic: [] }, { bearer: [] }] }),
    ...(body && {
      requestBody: { required: true, content: { [JSON_TYPE]: { schema: schemaReference(body) } } },
    }),
    ...(bytes && { requestBody: { description: bytes, content: { [BYTES_TYPE]: {} } } }),
    responses: { ...Object.fromEntries(responses), default: PROBLEM },
  };
}

const PROBLEM = {
  description: 'Error details',
  content: { [PROBLEM_TYPE]: { schema: schemaReference(Problem) } },
};
const KEY_PARAMETER = {
  name: IDEMPOTENCY_HEADER,
  in: 'header',
  description:
    '`SESSION.SEQUENCE`. A retry with the same key returns the original response and is not applied again. Reusing the key for a different request returns 400.',
  schema: { type: 'string' },
  example: '12.1',
};

function parametersIn(location: ParameterLocation, shape: Shape): Json[] {
  return Object.entries(shape).map(([name, schema]) => {
    const { $schema: _, description, example, ...described } = z.toJSONSchema(schema, TARGET);
    const required = location === 'path' || !schema.safeParse(undefined).success;
    return {
      name,
      in: location,
      required,
      ...(description && { description }),
      ...(example !== undefined && { example }),
      schema: described,
    };
  });
}

function responseOf({ description, content }: ResponseSpec): Json {
  const types = Object.entries(content).map(
    ([type, schema]) => [type, schema === undefined ? {} : { schema: schemaReference(schema) }] as const,
  );
  return { description, ...(types.length > 0 && { content: Object.fromEntries(types) }) };
}

/** @throws TypeError if the schema is not a registered component */
function schemaReference(schema: z.ZodType): Json {
  const id = COMPONENTS.get(schema)?.id;
  if (id === undefined)
    throw new TypeError('request or response schema is not a registered OpenAPI component');
  return { $ref: SCHEMAS + id };
}

function componentSchemas(): Json {
  const { schemas } = z.toJSONSchema(COMPONENTS, { ...TARGET, uri: (id) => SCHEMAS + id });
  // Drop `$schema` and `$id`: the document already defines each schema's dialect and location.
  return Object.fromEntries(
    Object.entries(schemas).map(([id, { $schema: _, $id: __, ...schema }]) => [id, schema]),
  );
}
