/** A streamed range announces exactly the bytes that it sends. */
import * as assert from 'uvu/assert';
import { RangeResponse, ResponseHeader } from '../../../src/api/etcd/messages/kv.ts';
import { LongRange } from '../../../src/api/etcd/services/kv_methods.ts';
import { ByteOutput } from '../../../src/api/http2/byte_output.ts';
import { realPorts } from '../../../src/foundation/real_ports.ts';
import type { Service } from '../../../src/service/service.ts';
import type { RangePageRequest } from '../../../src/wire/messages/messages.ts';
import { test } from '../../support/suite.ts';

/** Three pages of four records. */
const service = {
  async rangePage({ key, end }: RangePageRequest) {
    const record = { key, value: key, modRevision: 1, createRevision: 1, version: 1, lease: 0n };
    const rest = key[1] === 2 ? undefined : { key: Uint8Array.of(1, key[1]! + 1), end };
    return { revision: 1, seen: 4, records: Array(4).fill(record), rest };
  },
} as unknown as Service;

test('computes the exact size of a paged range response for every limit', async () => {
  for (let limit = 0; limit <= 13; limit++) {
    const request = {
      key: Uint8Array.of(1, 0),
      end: Uint8Array.of(2),
      revision: 0,
      limit,
    } as RangePageRequest;
    const range = new LongRange(service, realPorts(), request, {});
    const { options } = await range.toResponse((revision) => ResponseHeader.create({ revision }));
    const sent = new ByteOutput();
    await options.eachPage((page) => {
      RangeResponse.encode(sent, page as RangeResponse);
      return true;
    });
    assert.is(options.listBytes, sent.length, `limit ${limit}`);
  }
});

test.run();
