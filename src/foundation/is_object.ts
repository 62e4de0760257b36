/** Looks into values of unknown shape. What comes out is unknown too, so the caller must check it. */
type Fields = Readonly<Record<string, unknown>>;

/** True for an object in the sense of JSON: not null and not an array. */
export const isObject = (value: unknown): value is Fields =>
  typeof value === 'object' && value !== null && !Array.isArray(value);

/** Under jsdom, Node's buffers are no instances of the global `Uint8Array`. */
export const isBytes = (value: unknown): value is Uint8Array =>
  value instanceof Uint8Array ||
  (ArrayBuffer.isView(value) && propertyOf(value, Symbol.toStringTag) === 'Uint8Array');

/** For parsed records. Anything but an object has no fields. */
export const fieldsOf = (value: unknown): Fields => (isObject(value) ? value : {});

/** For what programs pass or throw, which may also be a function or an array. */
export const propertyOf = (value: unknown, name: PropertyKey): unknown =>
  (value as Readonly<Record<PropertyKey, unknown>> | null | undefined)?.[name];

export const hasProperty = (value: unknown, name: PropertyKey): boolean =>
  ((typeof value === 'object' && value !== null) || typeof value === 'function') && name in value;
