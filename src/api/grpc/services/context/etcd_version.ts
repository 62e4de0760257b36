/**
 * The etcd API version that this door implements, which is not Kvorum's version. Clients use it for feature
 * detection; Patroni, for example, selects its URL paths by it.
 */
export const ETCD_VERSION = '3.5.13';
