/** The program with every command, in the order of the help text. */

import type { Command } from 'commander';
import { addAuditCommands } from './audit_command.ts';
import { addAuthCommands } from './auth_commands.ts';
import { addBackupCommands } from './backup/backup_command.ts';
import { addBench } from './bench_command.ts';
import { addCertsCommands } from './certs_command.ts';
import { addCheck } from './check.ts';
import { addCheckHistory } from './check_history_command.ts';
import { addClusterCommands } from './cluster_commands.ts';
import { addCompletion } from './completion.ts';
import { addConfigCommands } from './config/config_command.ts';
import { addDataCommands } from './data_commands.ts';
import { addLeaseCommands } from './lease_commands.ts';
import { addLocal } from './local.ts';
import { addLockCommands } from './lock_command.ts';
import { runProgram } from './program.ts';
import { addQuotaCommands } from './quota_commands.ts';
import { addRangeCommands } from './range_commands.ts';
import { addRecover } from './recover_command.ts';
import { addRestore } from './restore_command.ts';
import { addServe } from './serve.ts';
import { addSnapshot } from './snapshot_command.ts';
import { addTop } from './top/top_command.ts';
import { addTxn } from './txn_command.ts';
import { addUpgradeCommands } from './upgrade_commands.ts';
import { addUpkeepCommands } from './upkeep_commands.ts';

export const run = (): Promise<void> => runProgram(addAllCommands);

function addAllCommands(program: Command): void {
  addServe(program);
  addConfigCommands(program);
  addLocal(program);
  addDataCommands(program);
  addRangeCommands(program);
  addTxn(program);
  addLeaseCommands(program);
  addLockCommands(program);
  addClusterCommands(program);
  addUpgradeCommands(program);
  addTop(program);
  addAuthCommands(program);
  addUpkeepCommands(program);
  addQuotaCommands(program);
  addCertsCommands(program);
  addSnapshot(program);
  addBackupCommands(program);
  addRestore(program);
  addRecover(program);
  addCheck(program);
  addCheckHistory(program);
  addAuditCommands(program);
  addBench(program);
  addCompletion(program);
}
