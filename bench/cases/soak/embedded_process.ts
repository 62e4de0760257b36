/**
 * The application of the soak with an embedded store: `embedded_process.js DIRECTORY`. It ends when its
 * parent disconnects.
 */
import { open } from 'kvorum';
import { serveRequests } from './application.ts';

const store = await open({ path: process.argv[2]! });
await serveRequests(store, () => !process.connected);
await store.close();
