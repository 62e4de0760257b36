/** Tests that a rejected value gets a description of what is allowed, never the schema library's words. */
import * as assert from 'uvu/assert';
import * as z from 'zod';
import { ROUTES } from '../../../src/api/rest/routes.ts';
import { jsonBody } from '../../../src/api/rest/routing/json_body.ts';
import { parseParams } from '../../../src/api/rest/routing/route.ts';
import { messageOf } from '../../../src/foundation/errors.ts';
import { test } from '../../support/suite.ts';

const VALUES = [null, true, -1, 1.5, 1e30, '', '?', {}, [], [null], [{}], [{ type: '?' }], [{ type: 'put' }]];

function problemOf(parse: () => unknown): string {
  try {
    parse();
    return '';
  } catch (error) {
    return messageOf(error);
  }
}

const bodyProblem = (schema: z.ZodType, body: unknown): string =>
  problemOf(() => jsonBody(Buffer.from(JSON.stringify(body)), schema));

test('lists the alternatives when a value fits no member of a union', () => {
  const schema = z.object({ to: z.union([z.number(), z.literal('leader'), z.object({ id: z.number() })]) });
  assert.is(
    bodyProblem(schema, { to: [] }),
    'to is [], allowed: a value of type number or leader or a value of type object',
  );
  assert.match(bodyProblem(schema, { to: {} }), /or a value of type number in id$/);
});

test('describes what is allowed for every parameter and field of every route', () => {
  const problems = ROUTES.flatMap(({ parameters: { path, query, header }, body }) => {
    const fields = Object.keys((body && z.toJSONSchema(body, { io: 'input' }).properties) ?? {});
    return VALUES.flatMap((value) => [
      ...Object.entries({ ...path, ...query, ...header }).map(([name, schema]) =>
        problemOf(() => parseParams({ [name]: schema }, () => String(value))),
      ),
      ...fields.flatMap((name) => [bodyProblem(body!, value), bodyProblem(body!, { [name]: value })]),
    ]);
  });
  assert.ok(problems.some((problem) => problem.startsWith('then.0.type is "?", allowed: put')));
  assert.equal(
    [...new Set(problems.filter((problem) => /Invalid |is undefined|type record/.test(problem)))],
    [],
  );
});

test.run();
