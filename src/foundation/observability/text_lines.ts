/**
 * Formats human-readable log lines: time, level, message, then fields as `name=value`. Stack traces follow on
 * indented lines.
 *
 * Invariant: user input cannot move the cursor, change colours, reverse the text direction, or forge a log
 * line.
 */

const COLOURS: Readonly<Record<string, string>> = {
  trace: '\u001b[90m',
  debug: '\u001b[90m',
  info: '\u001b[32m',
  warn: '\u001b[33m',
  error: '\u001b[31m',
  fatal: '\u001b[1;31m',
};
const FAINT = '\u001b[90m';
const RESET = '\u001b[0m';
const LEVEL_WIDTH = 5;

/** Matches control, invisible and bidirectional formatting characters. */
const UNSAFE_CHARS =
  // biome-ignore lint/suspicious/noControlCharactersInRegex: they are what is looked for
  /[\0-\x1f\x7f-\x9f\u00ad\u061c\u200b-\u200f\u2028-\u202e\u2060-\u206f\ufeff]/g;
const UNSAFE_IN_JSON = new RegExp(`[${UNSAFE_CHARS.source}--\\n]`, 'gv');
/** Matches values that need no quoting. */
const BARE_VALUE = /^[^\s"=]+$/;

/** @param line One JSON log line from pino. */
export function formatTextLine(line: string, colours: boolean): string {
  let fields: Record<string, unknown>;
  try {
    fields = JSON.parse(line);
  } catch {
    // Not JSON: pass the line through, escaped.
    return `${oneLine(line.trimEnd())}\n`;
  }
  const { level, time, msg, ...facts } = fields;
  const label = String(level);
  const paint = (text: string, colour: string): string => (colours ? `${colour}${text}${RESET}` : text);
  const shownLevel = paint(label.toUpperCase().padEnd(LEVEL_WIDTH), COLOURS[label] ?? '');
  const parts = [paint(oneLine(String(time)), FAINT), shownLevel, oneLine(String(msg ?? ''))];
  const stacks: string[] = [];
  for (const [name, value] of Object.entries(facts)) {
    const { stack, shown } = splitStack(value);
    if (stack !== undefined) stacks.push(stack);
    parts.push(`${paint(`${oneLine(name)}=`, FAINT)}${formatValue(shown)}`);
  }
  const stackLines = stacks.flatMap((stack) =>
    stack
      .split('\n')
      // Keep only the stack frames. The log line already contains the message.
      .filter((one) => /^\s+at /.test(one))
      .map((one) => `\n    ${oneLine(one.trim())}`),
  );
  return `${parts.join(' ')}${stackLines.join('')}\n`;
}

/** Escapes control and invisible characters, so that untrusted text is safe to display on one line. */
export const oneLine = (text: string): string =>
  text.replaceAll(UNSAFE_CHARS, (char) => {
    const code = char.charCodeAt(0);
    return code < 0x100 ? `\\x${code.toString(16).padStart(2, '0')}` : unicodeEscape(char);
  });

/** Escapes the unsafe characters that JSON allows in strings. The document keeps its value. */
export const escapeJson = (json: string): string => json.replaceAll(UNSAFE_IN_JSON, unicodeEscape);

const unicodeEscape = (char: string): string => `\\u${char.charCodeAt(0).toString(16).padStart(4, '0')}`;

function formatValue(value: unknown): string {
  const text = typeof value === 'string' ? value : JSON.stringify(value);
  if (typeof value !== 'string') return oneLine(text);
  return BARE_VALUE.test(text)
    ? oneLine(text)
    : `"${oneLine(text.replaceAll('\\', '\\\\').replaceAll('"', '\\"'))}"`;
}

/** Splits an error into its stack and the text `message [code]`. Other values pass through. */
function splitStack(value: unknown): { readonly stack?: string; readonly shown: unknown } {
  if (typeof value !== 'object' || value === null || !('message' in value)) return { shown: value };
  const { message, stack, code } = value as Readonly<Record<string, unknown>>;
  const shown = `${message}${code === undefined ? '' : ` [${code}]`}`;
  return typeof stack === 'string' ? { stack, shown } : { shown };
}
