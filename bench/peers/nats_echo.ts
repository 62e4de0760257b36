/** A process that echoes NATS requests: `node nats_echo.js HOST:PORT SUBJECT`. */
import { connect } from '@nats-io/transport-node';

const [servers, subject] = process.argv.slice(2) as [string, string];
const connection = await connect({ servers });
connection.subscribe(subject, { callback: (_error, message) => void message.respond(message.data) });
await connection.flush();
