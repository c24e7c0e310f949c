# Three nodes on one machine. Each finds the others by the names of their services.
name: roost

x-node: &node
  image: roost
  restart: on-failure
  stop_grace_period: 1m
  secrets: [cluster-key, secret]
  healthcheck:
    test: [CMD, roost, ready]
    interval: 10s
    start_period: 1h

x-settings: &settings
  ROOST_GOSSIP: 0.0.0.0:7336
  ROOST_BUS: 0.0.0.0:8336
  ROOST_JOIN: "node-1:7336,node-2:7336,node-3:7336"
  ROOST_CLUSTER_KEY_FILE: /run/secrets/cluster-key
  ROOST_AUTH_SECRET_FILE: /run/secrets/secret

services:
  node-1:
    <<: *node
    environment: {<<: *settings, ROOST_NODE_NAME: node-1, ROOST_ADVERTISE: node-1}
    volumes: ["node-1:/var/lib/roost"]
    ports: ["6336:6336", "1883:1883"]
  node-2:
    <<: *node
    environment: {<<: *settings, ROOST_NODE_NAME: node-2, ROOST_ADVERTISE: node-2}
    volumes: ["node-2:/var/lib/roost"]
    ports: ["6337:6336", "1884:1883"]
  node-3:
    <<: *node
    environment: {<<: *settings, ROOST_NODE_NAME: node-3, ROOST_ADVERTISE: node-3}
    volumes: ["node-3:/var/lib/roost"]
    ports: ["6338:6336", "1885:1883"]

# The files must belong to the user id 6336, which the image uses.
secrets:
  cluster-key:
    file: ./cluster-key
  secret:
    file: ./secret

volumes:
  node-1:
  node-2:
  node-3:
