# Three nodes on one machine, built from a checkout. Only Docker is needed:
#
#   docker compose -f examples/docker/compose.yaml up --wait
#   curl -X POST localhost:8001/kv/mykey -d myvalue
#   curl localhost:8003/kv/mykey
#
# The nodes have no TLS or authentication, so their ports are published only on loopback. Other
# containers of this project reach them at node1:8001, node2:8001 and node3:8001. To serve other
# machines, replace --insecure with --secure (`anchor.pyz help deploy`).

name: anchor

x-node: &node
  image: anchor
  pull_policy: never  # node1 builds the image for all three
  command: [--insecure, --bootstrap-expect, "3", --peers, "node1:7001,node2:7001,node3:7001"]
  restart: unless-stopped
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

services:
  node1:
    <<: *node
    pull_policy: build
    build: {context: ../.., dockerfile: examples/docker/Dockerfile}
    environment: {ANCHOR_ID: node1, ANCHOR_ADVERTISE: node1}
    ports: ["127.0.0.1:8001:8001"]
    volumes: ["node1:/data"]
  node2:
    <<: *node
    environment: {ANCHOR_ID: node2, ANCHOR_ADVERTISE: node2}
    ports: ["127.0.0.1:8002:8001"]
    volumes: ["node2:/data"]
  node3:
    <<: *node
    environment: {ANCHOR_ID: node3, ANCHOR_ADVERTISE: node3}
    ports: ["127.0.0.1:8003:8001"]
    volumes: ["node3:/data"]

volumes:
  node1:
  node2:
  node3:
