/** Reads a command's standard input. */
import { decodeTextFile } from '../../foundation/text_file.ts';

export async function standardInput(): Promise<Buffer> {
  const chunks: Buffer[] = [];
  for await (const chunk of process.stdin) chunks.push(chunk);
  return Buffer.concat(chunks);
}

export async function firstLineOfInput(): Promise<string> {
  const [line = ''] = decodeTextFile(await standardInput()).split('\n');
  return line;
}
