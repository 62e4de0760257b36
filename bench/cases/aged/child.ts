/** The process in which one system goes through the phases of the aged benchmark. */
import { serveSection } from '../engine/serve_section.ts';
import { openPhases, taskSchema } from './phases.ts';

await serveSection(() => openPhases(taskSchema.parse(JSON.parse(process.argv[2] ?? ''))));
