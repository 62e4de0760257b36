/**
 * Writes large text to a response piece by piece, as the client reads it.
 *
 * Invariants:
 * - Texts are sent in order, and the end follows the last of them.
 * - A text is charged to the response budget until it is sent or the client is gone.
 */
import type { ResponseMemory, ResponseReservation } from '../../service/service.ts';
import type { HttpBodyStream, HttpHeaders, HttpResponse } from './exchange.ts';
import { type JsonText, PackedText } from './packed_text.ts';

interface UnsentText {
  readonly pieces: Iterator<Buffer, void>;
  readonly hold: ResponseReservation | undefined;
}

/** The owner calls `flush` when the response drains, and `discard` when it is aborted. */
export class BodyWriter {
  readonly #stream: HttpBodyStream;
  readonly #memory: ResponseMemory | undefined;
  readonly #unsent: (string | UnsentText)[] = [];
  #isEnding = false;

  constructor(stream: HttpBodyStream, memory: ResponseMemory | undefined) {
    this.#stream = stream;
    this.#memory = memory;
  }

  get isFlushed(): boolean {
    return this.#unsent.length === 0;
  }

  get hasSpace(): boolean {
    return this.isFlushed && this.#stream.hasSpace;
  }

  write(text: JsonText): void {
    if (typeof text === 'string') this.#unsent.push(text);
    else {
      const hold = this.#memory?.begin();
      hold?.charge(text.heldBytes);
      this.#unsent.push({ pieces: text.pieces(), hold });
    }
    if (this.#unsent.length === 1) this.flush();
  }

  end(): void {
    if (this.isFlushed) this.#stream.end();
    else this.#isEnding = true;
  }

  flush(): void {
    const stream = this.#stream;
    for (let text = this.#unsent[0]; text !== undefined; text = this.#unsent[0]) {
      if (typeof text === 'string') stream.chunk(text);
      else {
        for (let piece = text.pieces.next(); !piece.done; piece = text.pieces.next()) {
          stream.chunk(piece.value);
          if (stream.isClosed) return this.discard();
          if (!stream.hasSpace) return;
        }
        text.hold?.release();
      }
      this.#unsent.shift();
    }
    if (!this.#isEnding) return;
    this.#isEnding = false;
    stream.end();
  }

  discard(): void {
    this.#isEnding = false;
    for (const text of this.#unsent.splice(0)) if (typeof text !== 'string') text.hold?.release();
  }
}

/** Sends a complete response with status 200. */
export function sendBody(
  response: HttpResponse,
  memory: ResponseMemory | undefined,
  contentType: string,
  body: JsonText | Buffer,
  headers?: HttpHeaders,
): void {
  if (!(body instanceof PackedText)) return response.send(200, contentType, body, headers);
  if (response.checkWholeSize !== undefined) {
    response.checkWholeSize(body.byteLength);
    const [whole = ''] = body.pieces(body.byteLength);
    return response.send(200, contentType, whole, headers);
  }
  const stream = response.begin(200, contentType, { ...headers, 'content-length': String(body.byteLength) });
  const writer = new BodyWriter(stream, memory);
  response.onDrain(() => writer.flush());
  response.onAborted(() => writer.discard());
  writer.write(body);
  writer.end();
}
