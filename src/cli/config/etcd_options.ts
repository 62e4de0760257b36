/**
 * Tells someone who starts `kvorum serve` with etcd's flags or `ETCD_*` variables what to use instead.
 *
 * Invariant: messages hold names, never values, which may be secrets.
 */
import type { Command } from 'commander';
import { KvError } from '../../foundation/errors.ts';
import { advice, ETCD_OPTIONS, PAGE, stableName } from './etcd_equivalents.ts';
import { settingOfFlag } from './setting_options.ts';

/** Variables that Kubernetes and Docker set for a service named `etcd...`, and that images set. */
const NOT_SETTINGS = /_(SERVICE_HOST|SERVICE_PORT(_.+)?|PORT(_\d+_.+)?)$|^ETCD_VER(SION)?$/;
/** The variables without which a node would be less protected than etcd was. */
const OF_SECURITY =
  /^ETCD_((PEER_)?(CLIENT_)?((CERT|KEY|CRL|CA|TRUSTED_CA)_FILE|CERT_(AUTH|ALLOWED_.+)|AUTO_TLS)|CIPHER_SUITES|TLS_M.._VERSION|AUTH_TOKEN|HOST_WHITELIST|ROOT_PASSWORD(_FILE)?)$/;

/** @throws KvError CONFIG_INVALID, which names all of etcd's flags among the arguments */
export function refuseEtcdFlags(args: readonly string[]): void {
  const found = args.flatMap((argument) => {
    // Go programs also take flags with one dash.
    const [, flag = '', name = ''] = /^(--?([a-z-]+))(?:=|$)/.exec(argument) ?? [];
    const equivalent = ETCD_OPTIONS.get(stableName(name));
    return equivalent === undefined ? [] : [advice(flag, equivalent)];
  });
  if (found.length > 0)
    throw new KvError(
      'CONFIG_INVALID',
      `serve does not take these flags of etcd. ${found.join('; ')}. See ${PAGE}`,
    );
}

/**
 * Returns one warning about all `ETCD_*` variables, or undefined if none is set.
 * @throws KvError CONFIG_INVALID if one of them asks for protection
 */
export async function etcdVariablesWarning(
  environment: NodeJS.ProcessEnv,
  serve: Command,
): Promise<string | undefined> {
  const { variableOf } = await import('./effective_settings.ts');
  const variableFor = (ours: string): string => {
    const [section = '', name] = settingOfFlag(ours) ?? ours.split('.');
    if (name !== undefined) return variableOf(section, name);
    return serve.options.find(({ long }) => long === ours)?.envVar ?? '';
  };
  const adviceOn = (variables: readonly string[]): string => {
    const lines = variables.map((variable) => {
      const name = stableName(variable.slice('ETCD_'.length).toLowerCase().replaceAll('_', '-'));
      const [ours, remark] = ETCD_OPTIONS.get(name) ?? [`--${name}`];
      return advice(variable, [variableFor(ours), remark]);
    });
    return `${lines.join('; ')}. See ${PAGE}`;
  };
  const found = Object.keys(environment)
    .filter(
      (variable) => variable.startsWith('ETCD_') && environment[variable] && !NOT_SETTINGS.test(variable),
    )
    .sort();
  const refused = found.filter(
    (one) => OF_SECURITY.test(one) && !/^(false|0)$/i.test(environment[one] ?? ''),
  );
  if (refused.length > 0)
    throw new KvError(
      'CONFIG_INVALID',
      `etcd's variables of security would not protect this node: unset them. ${adviceOn(refused)}`,
    );
  return found.length === 0 ? undefined : `etcd's variables have no effect. ${adviceOn(found)}`;
}
