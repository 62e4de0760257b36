/** Hides credentials in texts. Separate from the schemas, so that the command line starts without zod. */
export const HIDDEN = '***';

/** Looking for credentials takes the square of the length: longer texts are hidden as a whole. */
const MAX_LENGTH = 4_096;
const URL_CREDENTIALS = /([a-z][\w+.-]*:\/\/)(?:(?!:\/\/)\S)*@/gi;
const ADDRESS_CREDENTIALS = /(^|,\s*)(?:(?!:\/\/).)*@/g;

/** Hides names and passwords in the URLs of a text. A password may hold an `@` or a comma. */
export const withoutCredentials = (text: string): string => hidden(text, URL_CREDENTIALS);

/** The same for a list of addresses, which may have no scheme. */
export const addressesWithoutCredentials = (text: string): string =>
  hidden(withoutCredentials(text), ADDRESS_CREDENTIALS);

function hidden(text: string, credentials: RegExp): string {
  if (!text.includes('@')) return text;
  return text.length > MAX_LENGTH ? HIDDEN : text.replaceAll(credentials, `$1${HIDDEN}@`);
}
