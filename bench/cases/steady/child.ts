/** The process in which one embedded system runs one case of the steady benchmark (tasks.ts). */
import { serveSection } from '../engine/serve_section.ts';
import { taskSchema } from './tasks.ts';
import { openWrites } from './writes.ts';

const task = taskSchema.parse(JSON.parse(process.argv[2] ?? ''));
await serveSection(() => openWrites(task));
