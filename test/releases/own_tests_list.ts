/** Which of the previous release's tests run against today's sources (own_tests.ts), and which may fail. */
export const RELEASE = '0.7.0';
export const COMMIT = '3fa916fc';

/** The tests of the library, the layers, the command and the network APIs. */
export const FOLDERS = 'api/ backup/ cli/ client/ embedded/ layers/ security/ server/ transfer/'.split(' ');

/** The files that are left out, each with the internal that it reaches and that has changed. */
export const INTERNAL: Readonly<Record<string, string>> = {
  'api/connection_gate': 'the accounts of the heap',
  'api/early_departure': 'the accounts of the heap',
  'api/rest/heap_share': 'the accounts of the heap',
  'api/watch_limit.slow': 'the accounts of the heap',
  'api/pipeline': 'its fake `Service` lacks `discardCopy`',
  'cli/etcd_options.slow': "the module with the table of etcd's options",
  'client/write_turns': 'the scopes of `WriteOrder`',
};

/** The tests that may fail, by what has changed: each is a file, and the start of one or more titles. */
export const CORRECTED: Readonly<Record<string, readonly (readonly [file: string, title: string])[]>> = {
  'the library names options in its messages, and the command adds its flags on a line of advice': [
    ['backup/archive_objects', 'rejects a backup object that is corrupt'],
    ['backup/archiver.slow', 'exits with an error and releases the lease'],
    ['client/wrong_port', 'suggests TLS'],
    ['security/tls/tls_commands.slow', 'CLI commands connect over TLS'],
    ['server/address_reconciler.slow', 'gives a joining member a real host'],
    ['server/identity.slow', 'refuses to bootstrap a cluster as a learner'],
    ['server/join', 'rejects a loopback address'],
  ],
  'a transaction that keeps writing through the store what it has read ends in its second attempt': [
    ['client/application/key_locks', 'names the contested key or range'],
    ['client/application/transactions.slow', 'stops retrying when it reaches maxAttempts'],
  ],
  'a write passes only a function that has held it up for a second, or a schema for five': [
    ['layers/drawn_writes.slow', 'keeps the five rules'],
    ['layers/waiting_writes.slow', 'lets a put pass a slow schema after a second'],
  ],
  "a member's store resends one write at a time, to keep their order": [
    ['server/member_store.slow', 'applies each write once when responses are lost'],
  ],
  '`migrate` takes a plain fallback': [
    ['layers/collections/migrated_values.slow', 'migrate and check refuse to replace a value by a fallback'],
    ['layers/collections/migrated_values.slow', 'migrate refuses a fallback for a value that the schema has'],
  ],
  'a shared store opens in a folder that holds no socket': [
    ['embedded/processes/open_shared.slow', 'fails and releases the lock when the socket cannot be created'],
  ],
  'the lists of all public names lack the new ones': [
    ['client/options/entry_points', 'each entry point accepts the options of its type'],
    ['client/options/store_table.slow', 'the list of known option names covers'],
    ['client/options/store_table.slow', 'the option test table covers'],
  ],
  'three writes take no virtual time, so a TTL of one millisecond has not passed': [
    ['backup/restore_prefix.slow', 'restores keys with their lease and TTL'],
  ],
};
