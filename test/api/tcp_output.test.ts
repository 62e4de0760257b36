/** Tests that the connections' shared spare buffer is never one that a socket still holds. */
import { EventEmitter } from 'node:events';
import * as fc from 'fast-check';
import * as assert from 'uvu/assert';
import type { AdmittedClient } from '../../src/api/admission/admission.ts';
import { ResponseBudget } from '../../src/api/response_budget.ts';
import { ConnectionOutput } from '../../src/api/tcp/connection_output.ts';
import { realPorts } from '../../src/foundation/real_ports.ts';
import type { ByteStream } from '../../src/foundation/streams/byte_stream.ts';
import { test } from '../support/suite.ts';

const KIB = 1024;

/** Reads the bytes only when it delivers them, as a full socket or TLS does. */
class LateSocket extends EventEmitter {
  readonly destroyed = false;
  readonly held: Uint8Array[] = [];
  readonly delivered: Buffer[] = [];
  readonly buffers = new Set<ArrayBufferLike>();
  takesAtOnce = false;
  get writableLength() {
    return this.held.reduce((sum, bytes) => sum + bytes.length, 0);
  }
  write(bytes: Uint8Array) {
    this.buffers.add(bytes.buffer);
    this.held.push(bytes);
    if (this.takesAtOnce) this.deliver(this.held.length);
  }
  deliver(count: number) {
    for (const bytes of this.held.splice(0, count)) this.delivered.push(Buffer.from(bytes));
  }
}

function connection() {
  const socket = new LateSocket();
  const budget = new ResponseBudget({ limitBytes: 2 ** 30, ports: realPorts() });
  const client = {
    answers: budget.connect('127.0.0.1', () => undefined),
    heap: { keepsBuffers: () => true },
  };
  const output = new ConnectionOutput(
    socket as unknown as ByteStream,
    client as unknown as AdmittedClient,
    2 ** 30,
  );
  const written: Buffer[] = [];
  const send = (bytes: Buffer): void => {
    written.push(bytes);
    output.frames.raw(bytes);
    output.flush();
  };
  const deliver = (count: number): void => {
    socket.deliver(count);
    if (socket.held.length === 0) output.drained();
    else output.reportBacklog();
  };
  return { socket, output, written, send, deliver };
}

test('delivers every connection its own bytes, however late its socket takes them', async () => {
  const step = fc.record({
    at: fc.nat(2),
    sizeBytes: fc.constantFrom(100, 70 * KIB, 200 * KIB, 300 * KIB, 1_200 * KIB),
    taken: fc.nat(2),
    takesAtOnce: fc.boolean(),
  });
  const property = fc.property(fc.array(step, { minLength: 8, maxLength: 16 }), (plan) => {
    const connections = [connection(), connection(), connection()];
    for (const [mark, { at, sizeBytes, taken, takesAtOnce }] of plan.entries()) {
      const one = connections[at]!;
      one.socket.takesAtOnce = takesAtOnce;
      one.send(Buffer.alloc(sizeBytes, mark));
      one.deliver(taken);
    }
    return connections.every(({ socket, output, written, deliver }) => {
      while (output.queuedBytes > 0) deliver(1);
      output.close();
      return Buffer.concat(socket.delivered).equals(Buffer.concat(written));
    });
  });
  await fc.assert(property, { numRuns: 40 });
});

test('writes large responses from one buffer while the client keeps up', () => {
  for (const sizeBytes of [200 * KIB, 400 * KIB, 2_000 * KIB]) {
    const { socket, output, send } = connection();
    socket.takesAtOnce = true;
    for (let n = 0; n < 10; n++) send(Buffer.alloc(sizeBytes, n));
    output.close();
    assert.ok(socket.buffers.size <= 2, `${socket.buffers.size} buffers of ${sizeBytes} bytes`);
  }
});

test.run();
