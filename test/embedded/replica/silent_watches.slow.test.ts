/** Tests that a replica warns its program when its watches get no changes, and that they then resume. */
import * as assert from 'uvu/assert';
import { processWarnings } from '../../../src/foundation/observability/logger.ts';
import { test } from '../../support/suite.ts';
import { until } from '../../support/waiting.ts';
import { type Site, scenario } from './site.ts';

const password = 'correct horse';
const WAIT_MS = 30_000;

async function checkOutage(
  site: Site,
  cause: RegExp,
  begin: () => unknown,
  end: () => unknown,
): Promise<void> {
  const warnings: string[] = [];
  const record = ({ code, message }: NodeJS.ErrnoException): void => {
    if (code === 'KVORUM_SILENT_WATCH') warnings.push(message);
  };
  const joinAs = { user: 'app', password, timeoutMs: 2_000 };
  const replica = await site.replica({
    logger: processWarnings,
    joinAs,
    maxStaleMs: Number.POSITIVE_INFINITY,
  });
  const event = replica.watch({ key: 'key' })[Symbol.asyncIterator]().next();
  process.on('warning', record);
  try {
    await begin();
    await until(() => warnings.length > 0, 'a warning', WAIT_MS);
    await site.direct.put('key', 'meanwhile');
    await end();
    assert.is((await event).value?.value, 'meanwhile');
    assert.is(warnings.length, 1);
    assert.match(warnings[0]!, cause);
  } finally {
    process.off('warning', record);
    await Promise.allSettled([event, replica.close()]);
  }
}

scenario('warns once when a watching replica is cut off, and resumes the watch', (site) =>
  checkOutage(
    site,
    /TIMEOUT|UNAVAILABLE/,
    () => site.proxy.freeze(),
    () => site.proxy.thaw(),
  ),
);

scenario('warns once when a watching replica loses its right, and resumes the watch', async (site) => {
  const { auth } = site.direct;
  const grant = () => auth.grantAction('app', 'replica');
  await auth.addRole('app');
  for (const name of ['root', 'app']) {
    await auth.addUser(name, password);
    await auth.grantRole(name, name);
  }
  await grant();
  await auth.enable();
  await checkOutage(site, /PERMISSION_DENIED/, () => auth.revokeAction('app', 'replica'), grant);
});

test.run();
