/**
 * A preload that lets every bind to the port in TAKEN_PORT succeed, as macOS does when the port's owner
 * listens on another address that includes ours. The server gets a free port instead.
 */
import { Server } from 'node:net';

const taken = Number(process.env['TAKEN_PORT']);

Server.prototype.listen = new Proxy(Server.prototype.listen, {
  apply(listen, server, [where, ...rest]) {
    const free = where?.port === taken ? { ...where, port: 0 } : where === taken ? 0 : where;
    return Reflect.apply(listen, server, [free, ...rest]);
  },
});
