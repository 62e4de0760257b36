/** Writes a number before its noun, for messages. */

/**
 * @param plural Its first word that ends in `s` is the noun, as in `sorted sets` or `keys that have expired`.
 */
export function counted(count: number, plural: string): string {
  if (count !== 1) return `${count} ${plural}`;
  const singular = plural
    .replace(/ies\b|(?<=sh)es\b|s\b/, (ending) => (ending === 'ies' ? 'y' : ''))
    .replace(' that have ', ' that has ')
    .replace(' that are ', ' that is ');
  return `1 ${singular}`;
}
