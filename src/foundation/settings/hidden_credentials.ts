/** Hides credentials in texts. Separate from the schemas, so that the command line starts without zod. */
export const HIDDEN = '***';

/** The search for credentials takes quadratic time, so longer texts are redacted entirely. */
const MAX_LENGTH = 4_096;
const URL_CREDENTIALS = /([a-z][\w+.-]*:\/\/)(?:(?!:\/\/)\S)*@/gi;
/** Matches `NAME:PASSWORD@` before `HOST:PORT`, without a scheme. */
const HOST_CREDENTIALS = /(^|[\s"'=,])[^\s"'=,:/]+:(?!\/\/)[^\s"]*@(?=[^\s"@]*:\d)/g;
const ADDRESS_CREDENTIALS = /(^|,\s*)(?:(?!:\/\/).)*@/g;

/** Hides names and passwords in the URLs and addresses of a text. A password may hold an `@` or a comma. */
export const withoutCredentials = (text: string): string =>
  redactMatches(redactMatches(text, URL_CREDENTIALS), HOST_CREDENTIALS);

/** Redacts credentials in a list of addresses, which may lack a URL scheme. */
export const addressesWithoutCredentials = (text: string): string =>
  redactMatches(withoutCredentials(text), ADDRESS_CREDENTIALS);

function redactMatches(text: string, credentials: RegExp): string {
  if (!text.includes('@')) return text;
  return text.length > MAX_LENGTH ? HIDDEN : text.replaceAll(credentials, `$1${HIDDEN}@`);
}
