# Three nodes on one machine, to try a cluster: docker compose up --detach --wait
# From this machine: kvorum status, kvorum put colour blue (they look at these ports by themselves).
x-node: &node
  build: .
  image: kvorum
  restart: unless-stopped
  stop_grace_period: 30s
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  healthcheck:
    # Ready: the three have found each other.
    test:
      [
        "CMD",
        "node",
        "-e",
        "fetch('http://127.0.0.1:7402/readyz').then(({ ok }) => process.exit(ok ? 0 : 1), () => process.exit(1))",
      ]
    interval: 5s
    timeout: 5s
    retries: 12

x-environment: &environment
  KVORUM_CLUSTER: 1=kvorum-1:7401/kvorum-1:7400,2=kvorum-2:7401/kvorum-2:7400,3=kvorum-3:7401/kvorum-3:7400
  # Nobody else is in the network of this project, and the ports below are open to this machine alone.
  KVORUM_SERVER_INSECURE: "yes"

services:
  kvorum-1:
    <<: *node
    environment:
      <<: *environment
      KVORUM_ID: 1
    ports: ["127.0.0.1:7400:7400"]
    volumes: ["kvorum-1:/var/lib/kvorum"]
  kvorum-2:
    <<: *node
    environment:
      <<: *environment
      KVORUM_ID: 2
    ports: ["127.0.0.1:7410:7400"]
    volumes: ["kvorum-2:/var/lib/kvorum"]
  kvorum-3:
    <<: *node
    environment:
      <<: *environment
      KVORUM_ID: 3
    ports: ["127.0.0.1:7420:7400"]
    volumes: ["kvorum-3:/var/lib/kvorum"]

volumes:
  kvorum-1:
  kvorum-2:
  kvorum-3:
