/**
 * Tests how third-party binaries are found and installed, and the install hint printed when a test is
 * skipped.
 */
import { chmodSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import {
  declaredBinaries,
  findBinary,
  type Installer,
  installMissing,
  requireBinaries,
  skippedLine,
} from './binaries.ts';
import { findTestFiles } from './runner/test_files.ts';
import { reportingSkips, skipOnWindows } from './skip.ts';
import { test } from './suite.ts';

test('finds a required program only when its file is executable', () => {
  if (skipOnWindows('file modes')) return;
  const folder = mkdtempSync(join(tmpdir(), 'kvorum-binaries-'));
  try {
    const path = join(folder, 'etcd');
    writeFileSync(path, '#!/bin/sh\n');
    chmodSync(path, 0o644);
    assert.is(findBinary('etcd', [folder]), undefined, 'a file without the x bit is no program');
    chmodSync(path, 0o755);
    assert.is(findBinary('etcd', ['', '/nowhere', folder]), path);
    assert.equal(requireBinaries(['etcd'], [folder]), { etcd: path });
  } finally {
    rmSync(folder, { recursive: true });
  }
});

test('names the package to install when a required program is missing', async () => {
  const lines: string[] = [];
  const log = console.log;
  console.log = (line: string) => lines.push(line);
  try {
    // A test of its own, so that this one is not skipped.
    await reportingSkips('t', () => assert.is(requireBinaries(['etcd', 'etcdctl'], ['/nowhere']), undefined));
  } finally {
    console.log = log;
  }
  assert.equal(lines, [`\n${skippedLine(['etcd', 'etcdctl']).replace(': ', ': "t": ')}`]);
  assert.match(lines[0]!, 'apt-get install -y etcd-server etcd-client');
});

test('reads the programs that a test file needs from a comment in that file', () => {
  assert.equal(declaredBinaries('/** A test. */\n// needs: etcd, etcdctl\nimport x;'), ['etcd', 'etcdctl']);
  assert.equal(declaredBinaries('/**\n * A test.\n * needs: nats-server\n */'), ['nats-server']);
  assert.equal(declaredBinaries("const text = '// needs: etcd';"), []);
  assert.throws(() => declaredBinaries('// needs: no-such-program'), /no-such-program/);
});

test('every test file that requires a program declares it for --install', () => {
  const undeclared = findTestFiles().flatMap(({ name, source }) => {
    if (name === 'support/binaries.test.js') return [];
    const declared: string[] = declaredBinaries(source);
    const required = source.match(/(?<=requireBinaries\(\[[^\]]*')[\w-]+(?=')/g) ?? [];
    return required.filter((program) => !declared.includes(program)).map((program) => `${name}: ${program}`);
  });
  assert.equal(undeclared, []);
});

/** A fake installer that records its calls and simulates installing the packages. */
function fakeInstaller(options: { allowed: boolean; works: boolean }): {
  installer: Installer;
  calls: string[];
} {
  const installed = new Set(['redis-server']);
  const calls: string[] = [];
  const installer: Installer = {
    allowed: options.allowed,
    find: (name) => (installed.has(name) ? `/usr/bin/${name}` : undefined),
    apt(args) {
      calls.push(args.join(' '));
      if (options.works && args.includes('etcd-server')) installed.add('etcd');
      return options.works;
    },
    conda(packageName) {
      calls.push(`conda ${packageName}`);
      if (options.works && packageName === 'seaweedfs') installed.add('weed');
      return options.works;
    },
    npm: (spec) => calls.push(`npm ${spec}`) > 0,
    unpack(packageName) {
      calls.push(`unpack ${packageName}`);
      if (options.works) installed.add('etcd35');
      return options.works;
    },
  };
  return { installer, calls };
}

test('installs only the missing test programs, after updating the package lists', () => {
  const { installer, calls } = fakeInstaller({ allowed: true, works: true });
  assert.equal(installMissing(['redis-server', 'etcd'], installer), []);
  assert.equal(calls, ['update', 'install -y --no-install-recommends etcd-server']);
});

test('installs from conda-forge what Debian lacks, even without permission to use apt', () => {
  const { installer, calls } = fakeInstaller({ allowed: false, works: true });
  assert.equal(installMissing(['weed', 'etcd'], installer), ['etcd']);
  assert.equal(calls, ['conda seaweedfs']);
  assert.match(skippedLine(['weed', 'etcd']), 'apt-get install -y etcd-server; micromamba install');
});

test("unpacks a newer version of a program without replacing the system's", () => {
  const { installer, calls } = fakeInstaller({ allowed: true, works: true });
  assert.equal(installMissing(['etcd35'], installer), []);
  assert.equal(calls, ['update', 'unpack etcd-server']);
});

test('does not run apt when no test program is missing', () => {
  const { installer, calls } = fakeInstaller({ allowed: true, works: true });
  assert.equal(installMissing(['redis-server'], installer), []);
  assert.equal(installMissing([], installer), []);
  assert.equal(calls, []);
});

test('leaves a test program missing when apt is not permitted or fails', () => {
  const forbidden = fakeInstaller({ allowed: false, works: true });
  assert.equal(installMissing(['etcd'], forbidden.installer), ['etcd']);
  assert.equal(forbidden.calls, []);
  const broken = fakeInstaller({ allowed: true, works: false });
  assert.equal(installMissing(['etcd'], broken.installer), ['etcd']);
  assert.equal(broken.calls, ['update']);
});

test.run();
