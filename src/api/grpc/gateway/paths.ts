/** Maps the paths of etcd's JSON gateway (after `/v3/`) to gRPC method paths. */

function serviceRoutes(
  service: string,
  prefix: string,
  methods: Readonly<Record<string, string>>,
): [string, string][] {
  return Object.entries(methods).map(([path, method]) => [`${prefix}${path}`, `/${service}/${method}`]);
}

export const GATEWAY_PATHS: Readonly<Record<string, string>> = Object.fromEntries([
  ...serviceRoutes('etcdserverpb.KV', 'kv/', {
    range: 'Range',
    put: 'Put',
    deleterange: 'DeleteRange',
    txn: 'Txn',
    compaction: 'Compact',
  }),
  ...serviceRoutes('etcdserverpb.Watch', '', { watch: 'Watch' }),
  ...serviceRoutes('etcdserverpb.Lease', 'lease/', {
    grant: 'LeaseGrant',
    revoke: 'LeaseRevoke',
    keepalive: 'LeaseKeepAlive',
    timetolive: 'LeaseTimeToLive',
    leases: 'LeaseLeases',
  }),
  // Legacy paths from etcd 3.2.
  ...serviceRoutes('etcdserverpb.Lease', 'kv/lease/', {
    revoke: 'LeaseRevoke',
    timetolive: 'LeaseTimeToLive',
    leases: 'LeaseLeases',
  }),
  ...serviceRoutes('etcdserverpb.Cluster', 'cluster/member/', {
    add: 'MemberAdd',
    remove: 'MemberRemove',
    update: 'MemberUpdate',
    list: 'MemberList',
    promote: 'MemberPromote',
  }),
  ...serviceRoutes('etcdserverpb.Maintenance', 'maintenance/', {
    alarm: 'Alarm',
    status: 'Status',
    defragment: 'Defragment',
    hash: 'HashKV',
    snapshot: 'Snapshot',
    'transfer-leadership': 'MoveLeader',
    downgrade: 'Downgrade',
  }),
  ...serviceRoutes('etcdserverpb.Auth', 'auth/', {
    enable: 'AuthEnable',
    disable: 'AuthDisable',
    status: 'AuthStatus',
    authenticate: 'Authenticate',
    'user/add': 'UserAdd',
    'user/get': 'UserGet',
    'user/list': 'UserList',
    'user/delete': 'UserDelete',
    'user/changepw': 'UserChangePassword',
    'user/grant': 'UserGrantRole',
    'user/revoke': 'UserRevokeRole',
    'role/add': 'RoleAdd',
    'role/get': 'RoleGet',
    'role/list': 'RoleList',
    'role/delete': 'RoleDelete',
    'role/grant': 'RoleGrantPermission',
    'role/revoke': 'RoleRevokePermission',
  }),
  ...serviceRoutes('v3lockpb.Lock', 'lock/', { lock: 'Lock', unlock: 'Unlock' }),
  ...serviceRoutes('v3electionpb.Election', 'election/', {
    campaign: 'Campaign',
    proclaim: 'Proclaim',
    leader: 'Leader',
    observe: 'Observe',
    resign: 'Resign',
  }),
]);
