/** Hides credentials in texts. Separate from the schemas, so that the command line starts without zod. */
export const HIDDEN = '***';

/** The search for credentials takes quadratic time, so longer texts are redacted entirely. */
const MAX_LENGTH = 4_096;
const URL_CREDENTIALS = /([a-z][\w+.-]*:\/\/)(?:(?!:\/\/)\S)*@/gi;
const ADDRESS_CREDENTIALS = /(^|,\s*)(?:(?!:\/\/).)*@/g;

/** Hides names and passwords in the URLs of a text. A password may hold an `@` or a comma. */
export const withoutCredentials = (text: string): string => redactMatches(text, URL_CREDENTIALS);

/** Redacts credentials in a list of addresses, which may lack a URL scheme. */
export const addressesWithoutCredentials = (text: string): string =>
  redactMatches(withoutCredentials(text), ADDRESS_CREDENTIALS);

function redactMatches(text: string, credentials: RegExp): string {
  if (!text.includes('@')) return text;
  return text.length > MAX_LENGTH ? HIDDEN : text.replaceAll(credentials, `$1${HIDDEN}@`);
}
