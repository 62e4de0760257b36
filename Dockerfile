# docker build -t kvorum .
# docker run -p 7400:7400 -v kvorum:/var/lib/kvorum kvorum
# Clients outside the container need a login or a certificate: docs/operations/kubernetes.md#the-image.
# With certificates or --insecure, a first node creates its store only once, with the command `serve --new`.
# Three nodes: compose.yaml. Kubernetes: docs/operations/kubernetes.md.

FROM node:26-bookworm-slim AS build
WORKDIR /kvorum
COPY package.json package-lock.json ./
RUN npm ci --ignore-scripts
COPY . .
RUN npm run build package && npm prune --omit=dev --ignore-scripts

FROM node:26-bookworm-slim
# Group 0 may write to the volume, because a container that is given another user id runs in that group.
RUN groupadd --gid 10001 kvorum \
 && useradd --uid 10001 --gid 10001 --no-create-home --home-dir /var/lib/kvorum --shell /usr/sbin/nologin kvorum \
 && install --directory --owner=10001 --group=0 --mode=0770 /var/lib/kvorum \
 && ln --symbolic /opt/kvorum/build/esm/cli/main.js /usr/local/bin/kvorum
COPY --from=build /kvorum/package.json /kvorum/LICENSE /kvorum/build/THIRD_PARTY_NOTICES.txt /opt/kvorum/
COPY --from=build /kvorum/node_modules /opt/kvorum/node_modules
COPY --from=build /kvorum/build/esm /opt/kvorum/build/esm

# NODE_OPTIONS and MALLOC_ARENA_MAX lower a node's memory: docs/operations/deploy.md#memory.
# The directory is one level below the volume: file systems put folders of their own at the top, and others set the rights there.
ENV NODE_ENV=production \
    NODE_OPTIONS=--max-semi-space-size=8 \
    MALLOC_ARENA_MAX=1 \
    KVORUM_DATA=/var/lib/kvorum/node \
    KVORUM_SERVER_CLIENT_LISTEN=0.0.0.0:7400 \
    KVORUM_DEFAULT_PEER_LISTEN=0.0.0.0:7401 \
    KVORUM_SERVER_ETCD_LISTEN=none \
    KVORUM_PROBES_LISTEN=0.0.0.0:7402
EXPOSE 7400 7401 7402
VOLUME /var/lib/kvorum
USER 10001:10001
STOPSIGNAL SIGTERM
# Swarm replaces containers that are unhealthy: only what a restart mends may count.
HEALTHCHECK --interval=10s --timeout=5s --start-period=30s --retries=6 \
  CMD ["node", "-e", "fetch('http://127.0.0.1:7402/livez').then(({ ok }) => process.exit(ok ? 0 : 1), () => process.exit(1))"]
ENTRYPOINT ["kvorum"]
CMD ["serve"]
