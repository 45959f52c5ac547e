# Three nodes and their store on one machine. Build the image first: see the Dockerfile. Then:
#   docker compose --file peerupgrade/guide/templates/compose.yaml up --detach --wait
#   docker compose --file peerupgrade/guide/templates/compose.yaml exec n1 peerupgrade status
#
# To upgrade, replace one container after the other; --wait returns once the node operates again:
#   for node in n1 n2 n3; do
#     VERSION=2.0 docker compose --file peerupgrade/guide/templates/compose.yaml \
#       up --detach --wait --no-deps $node || break
#   done
name: myapp

x-node: &node
  # Your own image, made `FROM peerupgrade:0.7.0.dev0`, with one tag for each release.
  image: ${IMAGE:-peerupgrade:0.7.0.dev0}
  init: true # reaps the processes that the program leaves behind
  restart: unless-stopped
  stop_grace_period: 30s
  read_only: true
  tmpfs: [/tmp]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  depends_on:
    store: {condition: service_healthy}

x-settings: &settings
  PEERUPGRADE_INSTALLED: ${VERSION:-1.0}
  PEERUPGRADE_STORE: redis://store:6379
  PEERUPGRADE_BOOTSTRAP_EXPECT: "3"
  PEERUPGRADE_GOSSIP: "" # between containers it would need keys: peerupgrade guide store
  PEERUPGRADE_RUN: ${RUN:-sleep infinity} # your program

services:
  store:
    image: docker.io/valkey/valkey:8
    # With replicas, it needs further settings: see `peerupgrade guide store`.
    command: [valkey-server, --appendonly, "yes", --appendfsync, always]
    restart: unless-stopped
    volumes: ["store:/data"]
    healthcheck:
      test: [CMD, valkey-cli, ping]
      interval: 2s
  n1:
    <<: *node
    environment: {<<: *settings, PEERUPGRADE_NAME: n1}
    volumes: ["n1:/var/lib/peerupgrade"]
  n2:
    <<: *node
    environment: {<<: *settings, PEERUPGRADE_NAME: n2}
    volumes: ["n2:/var/lib/peerupgrade"]
  n3:
    <<: *node
    environment: {<<: *settings, PEERUPGRADE_NAME: n3}
    volumes: ["n3:/var/lib/peerupgrade"]

volumes:
  store:
  n1:
  n2:
  n3:
