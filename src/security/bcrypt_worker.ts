/** A thread that checks one password against a bcrypt hash, which would hold the event loop for 0.1 s. */
import { parentPort, workerData } from 'node:worker_threads';
import { compareSync } from 'bcryptjs';

const { password, hash }: { password: string; hash: string } = workerData;
parentPort?.postMessage(compareSync(password, hash));
