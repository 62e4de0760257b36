/** job_worker.ts with all that it imports, as one text: written by assembly/embed_threads.js, for programs that were bundled into files of their own. */
export const code: string;
