/**
 * Identifies the node that opened a TLS connection. The proxy cannot read the encrypted hello, so it finds
 * the process that owns the socket and reads its command line.
 *
 * Works only on Linux, for children of this process.
 */
import { readdirSync, readFileSync, readlinkSync } from 'node:fs';
import type { Socket } from 'node:net';

const PEER_LISTEN_FLAG = '--peer-listen';
const LOCAL_ADDRESS_COLUMN = 1;
const INODE_COLUMN = 9;

/**
 * Returns the dialing node's peer listen address, or undefined if its process has exited or is not our child.
 */
export function listenAddressOfDialer(socket: Socket): string | undefined {
  const port = (socket.remotePort ?? 0).toString(16).toUpperCase().padStart(4, '0');
  const host = hexOf(socket.remoteAddress ?? '');
  const rows = readFileSync('/proc/net/tcp', 'utf8').split('\n');
  const row = rows
    .map((text) => text.trim().split(/\s+/))
    .find((one) => one[LOCAL_ADDRESS_COLUMN] === `${host}:${port}`);
  const inode = row?.[INODE_COLUMN];
  if (inode === undefined) return undefined;
  const children = readFileSync(`/proc/self/task/${process.pid}/children`, 'utf8').trim().split(' ');
  const dialer = children.find((pid) => hasOpenFile(pid, `socket:[${inode}]`));
  if (dialer === undefined) return undefined;
  const words = readFileSync(`/proc/${dialer}/cmdline`, 'utf8').split('\0');
  return words[words.indexOf(PEER_LISTEN_FLAG) + 1];
}

/** Formats an IPv4 address as in /proc/net/tcp: hexadecimal, with the bytes reversed. */
function hexOf(address: string): string {
  const bytes = address.replace('::ffff:', '').split('.').map(Number);
  return Buffer.from(bytes.reverse()).toString('hex').toUpperCase();
}

function hasOpenFile(pid: string, link: string): boolean {
  const directory = `/proc/${pid}/fd`;
  try {
    return readdirSync(directory).some((name) => tryReadlink(`${directory}/${name}`) === link);
  } catch {
    // The process has already exited.
    return false;
  }
}

function tryReadlink(path: string): string | undefined {
  try {
    return readlinkSync(path);
  } catch {
    // The descriptor is already closed.
    return undefined;
  }
}
