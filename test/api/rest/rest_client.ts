/** A small test client for a node's REST door. */
import * as assert from 'uvu/assert';

export class RestClient {
  readonly #address: string;

  /** @param address HOST:PORT */
  constructor(address: string) {
    this.#address = address;
  }

  /** @param path without `/v1/` */
  request(path: string, options: RequestInit = {}): Promise<Response> {
    return fetch(`http://${this.#address}/v1/${path}`, options);
  }

  /** Sends a request, asserts the response status and returns the parsed body. */
  async json(path: string, options: RequestInit = {}, status = 200) {
    const response = await this.request(path, options);
    const text = await response.text();
    assert.is(response.status, status, `${path}: ${text}`);
    return JSON.parse(text);
  }

  post(path: string, body?: object, status = 200) {
    return this.json(path, { method: 'POST', ...(body && { body: JSON.stringify(body) }) }, status);
  }
}
