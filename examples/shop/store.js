/** The only place that knows where the data lives. */
import { connect, open } from 'kvorum';

export function openStore(env) {
  if (env.KVORUM_JOIN) return open({ path: env.SHOP_DATA ?? './data/shop-replica', join: env.KVORUM_JOIN });
  if (env.KVORUM_ENDPOINTS) return connect({ endpoints: env.KVORUM_ENDPOINTS.split(',') });
  return open({ path: env.SHOP_DATA ?? './data/shop', shared: true });
}
