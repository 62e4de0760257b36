/** Owns a shared store for shared.ts, until its parent ends. Takes the options of `open` as JSON. */
import { open } from 'kvorum';

await open(JSON.parse(process.argv[2]!) as object);
process.on('disconnect', () => process.exit());
process.send!('open');
