/** What a server takes from its surroundings. The cluster for tests supplies all of it from memory. */
import type { Ports } from '../foundation/ports.ts';
import type { Listen } from '../foundation/streams/byte_stream.ts';
import type { Passwords } from '../security/passwords.ts';
import type { Disk } from '../storage/disk/disk.ts';

export interface Machine {
  readonly ports: Ports;
  readonly disk: Disk;
  /** Accepts all clients, in place of the client port and of the socket in the data directory. */
  readonly listen?: Listen;
  /** Replaces the default hashing, which is slow on purpose and runs on other threads. */
  readonly passwords?: Passwords;
}
