/** A project with the built package installed, for running other people's tools on it. */
import { cpSync, mkdirSync, readdirSync, symlinkSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { Command, temporaryDirectory } from '../../support/processes.ts';

export const ROOT = fileURLToPath(new URL('../../../../', import.meta.url));

export class UserProject {
  readonly path = temporaryDirectory();

  /** @param tools A folder `node_modules`, whose packages the project gets too. */
  constructor(tools?: string) {
    const modules = join(this.path, 'node_modules');
    for (const path of ['package.json', 'build/esm', 'build/commonjs'])
      cpSync(join(ROOT, path), join(modules, 'kvorum', path), { recursive: true });
    symlinkSync(join(ROOT, 'node_modules'), join(modules, 'kvorum', 'node_modules'));
    for (const name of tools === undefined ? [] : readdirSync(tools))
      symlinkSync(join(tools!, name), join(modules, name));
    this.write('package.json', '{ "private": true, "dependencies": { "kvorum": "*" } }');
  }

  write(name: string, text: string): void {
    mkdirSync(dirname(join(this.path, name)), { recursive: true });
    writeFileSync(join(this.path, name), text);
  }

  /** Starts a script of Node in the project, which is also its home. */
  start(main: string, args: readonly string[] = [], env: NodeJS.ProcessEnv = {}): Command {
    return new Command(args, {
      main,
      cwd: this.path,
      env: { HOME: this.path, NODE_V8_COVERAGE: undefined, NO_COLOR: '1', ...env },
    });
  }
}
