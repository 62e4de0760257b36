/** The client process of one system. */
import { serveSection } from '../../engine/serve_section.ts';
import { openRounds } from './rounds.ts';
import { taskSchema } from './task.ts';

await serveSection(() => openRounds(taskSchema.parse(JSON.parse(process.argv[2] ?? ''))));
