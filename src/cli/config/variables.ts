/** The CLI's environment variables, other than those derived from settings (effective_settings.ts). */

/** Per-node options of `kvorum serve`, for containers that are configured only through the environment. */
export const NODE_VARIABLES = {
  data: 'KVORUM_DATA',
  id: 'KVORUM_ID',
  cluster: 'KVORUM_CLUSTER',
  join: 'KVORUM_JOIN',
  joinFile: 'KVORUM_JOIN_FILE',
  /** Set by the image: the default of `server.peerListen` on a node whose options show that it has peers. */
  defaultPeerListen: 'KVORUM_DEFAULT_PEER_LISTEN',
} as const;

export const CONFIG_VARIABLE = 'KVORUM_CONFIG';

export const CLIENT_VARIABLES = {
  endpoints: 'KVORUM_ENDPOINTS',
  user: 'KVORUM_USER',
  password: 'KVORUM_PASSWORD',
  certsDir: 'KVORUM_CERTS_DIR',
  cacert: 'KVORUM_CACERT',
  cert: 'KVORUM_CERT',
  key: 'KVORUM_KEY',
  passwordFile: 'KVORUM_PASSWORD_FILE',
  history: 'KVORUM_HISTORY',
} as const;
