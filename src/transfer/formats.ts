/** The names of the file formats. Kept apart from their code, which the command line loads only on demand. */

export const FORMATS = ['jsonl', 'json', 'csv', 'tsv'] as const;
export type Format = (typeof FORMATS)[number];
/** `postgres` is the text of PostgreSQL's COPY, and `object` one JSON object whose fields are the keys. */
export const IMPORT_FORMATS = [...FORMATS, 'postgres', 'object'] as const;
export type ImportFormat = (typeof IMPORT_FORMATS)[number];

/** Returns the format that a file's extension names, also before `.gz`. */
export function formatOfName(file = ''): Format | undefined {
  const extension = /\.(\w+?)(\.gz)?$/.exec(file.toLowerCase())?.[1];
  return extension === 'ndjson' ? 'jsonl' : FORMATS.find((format) => format === extension);
}
