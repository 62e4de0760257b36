/** Reads a command's standard input. */

export async function standardInput(): Promise<Buffer> {
  const chunks: Buffer[] = [];
  for await (const chunk of process.stdin) chunks.push(chunk);
  return Buffer.concat(chunks);
}

export async function firstLineOfInput(): Promise<string> {
  const [line = ''] = (await standardInput()).toString().split('\n');
  return line.replace(/\r$/, '');
}
