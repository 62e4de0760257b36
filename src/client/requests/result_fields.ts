/**
 * Recognizes the fields of a result that a caller has spread into options or an operation. They describe
 * that result and ask for nothing. A lone `revision` or `version` is no result: it asks for a condition.
 */

/** The fields that identify a result, and its other fields. */
const RESULTS: readonly (readonly [marks: readonly string[], others: readonly string[]])[] = [
  // An entry, a watch event, and a collection's entry or event.
  [
    ['createRevision', 'modRevision', 'version'],
    ['key', 'value', 'expiresAtMs', 'lease'],
  ],
  [
    ['createRevision', 'revision', 'version'],
    ['type', 'key', 'value', 'previous'],
  ],
  [
    ['id', 'revision'],
    ['type', 'value', 'expiresAtMs', 'previous'],
  ],
  // A lock, a leadership or a leader.
  [
    ['fence', 'lease'],
    ['key', 'value', 'revision', 'signal', 'held', 'entry', 'release', 'proclaim', 'resign'],
  ],
  // A range or a page. A call that takes no `cursor` would start over, so that field is missing here.
  [['entries'], ['revision', 'more', 'count']],
  [['succeeded', 'results'], ['revision']],
  // The times of a lease, a quota, and a member.
  [['remainingMs'], ['keys']],
  [
    ['counted', 'bytes'],
    ['prefix', 'keys'],
  ],
  [
    ['role', 'leader'],
    ['health', 'matchIndex'],
  ],
];

export function isResultField(name: string, options: object): boolean {
  return RESULTS.some(
    ([marks, others]) =>
      (marks.includes(name) || others.includes(name)) &&
      marks.every((mark) => Reflect.get(options, mark) !== undefined),
  );
}
