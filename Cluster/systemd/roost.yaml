# The configuration of Roost, with every setting. Settings that are commented out show the default, or an example.
# After changing certificates, users, keys or roles, run `systemctl reload roost`. After other changes, run
# `systemctl restart roost`.

# The data directory. It contains the node's identity, so each node needs its own persistent directory.
data: /var/lib/roost

# --- This node -------------------------------------------------------------------------------------------------------

# The node's name, 1 to 64 bytes without spaces. Default: the host name.
#node-name: node-1

# The address for clients. To accept clients from other machines, configure authentication below, then use 0.0.0.0:6336.
#listen: 127.0.0.1:6336

# The address for clients that use TLS (example), and the certificate chain and private key in PEM.
#tls-listen: 0.0.0.0:6443
#tls-certificate-file: /etc/roost/tls.crt
#tls-key-file: /etc/roost/tls.key
# The certificate authorities for client certificates (example), and whether clients must present a certificate: none,
# optional or required.
#tls-client-ca-file: /etc/roost/clients.crt
#tls-client-auth: none
#tls-min-version: "1.2"

# The ports for MQTT. By default, they are 1883 and 8883 on the hosts of listen and tls-listen. "off" disables a port.
#mqtt:
#  listen: 127.0.0.1:1883
#  tls-listen: "off"
#  session-expiry-seconds: 604800
#  keep-alive-seconds: 60

# --- The cluster -----------------------------------------------------------------------------------------------------

# The addresses for other nodes: gossip uses UDP, the bus uses TCP. Open both ports only between the nodes.
#gossip: 127.0.0.1:7336
#bus: 127.0.0.1:8336
# The host at which other nodes reach this node (example). Required if the addresses above are 0.0.0.0.
#advertise: 10.0.0.1
# The gossip addresses of other nodes (examples), or one DNS name that lists all of them.
#join: [10.0.0.2:7336, 10.0.0.3:7336]
# The cluster's name and key, the same on every node. To create a key, run `openssl rand -hex 32`.
#cluster: roost
#cluster-key-file: [/etc/roost/cluster.key]
# The replication factor. The ack "replicated" waits until a majority of this many nodes has the message.
#replicas: 3

# --- Authentication and roles ----------------------------------------------------------------------------------------

# The file with the secret that signs tokens, at least 32 bytes, and the public keys of other token issuers (examples).
#auth-secret-file: /etc/roost/secret
#auth-key-files: [/etc/roost/issuer.pem]
# The users who log in with a password (example). `roost user add` writes this file.
#users-file: /etc/roost/users
# How many hours the token of a login is valid.
#login-hours: 12
# Whether anybody may read /metrics. If false, it needs a token with the right to monitor.
#public-metrics: false
# The role of clients without a token (example). Default: if any of the above is set, they are refused.
#anonymous: user
# The role of tokens that contain no role.
#token-role: user
# The values that every token must have in its claims `aud` and `iss` (examples). Default: they are not checked.
#token-audience: roost
#token-issuer: https://login.example
# For Centrifugo's clients: its configuration file (example), and when a publish is answered.
#centrifugo: {config: /etc/roost/centrifugo.json, ack: replicated}
# The roles (example): which actions each role allows, and on which topics.
#roles:
#  guest: {read: ["news/#"]}
#  worker: {read: ["jobs/#"], consume: ["jobs/#"]}
# The origins whose web pages may connect without a token or with the cookie (example), and the name of the cookie.
#origins: ["https://app.example"]
#cookie: token
# The host names that clients without a token may use for this node (example). Default: the names it knows itself.
#hosts: [roost.example]
# The proxies whose X-Forwarded-For header the node trusts (example).
#trusted-proxies: [10.0.0.0/8]
# Allows addresses that other machines can reach without authentication or a cluster key.
#insecure-bind: false

# --- Topics ----------------------------------------------------------------------------------------------------------

# The permission of topics that are created without one: everybody, owner, or a number.
#permission: everybody
# How long the name of a deleted private topic is held for its owner, in seconds.
#name-hold-seconds: 3600
# The retention of topics that are created without one (example). Default: no limit.
#retention: {messages: 1000000, bytes: 1073741824, seconds: 604800}

# --- Limits ----------------------------------------------------------------------------------------------------------

#limits:
#  message-bytes: 1048576
#  # Above this much memory (example), the node closes the connections that use the most. Default: 3/4 of the machine's.
#  memory-bytes: 6442450944
#  # Once only this much of the disk is free, each user may write only a share of the rest.
#  disk-headroom-percent: 20
#  connections: 100000
#  connections-per-address: 10000
#  exempt-addresses: [127.0.0.0/8, "::1/128"]
#  upgrades-per-second: 5000
#  upgrade-burst: 10000
#  subscriptions: 10000
#  requests-per-second: 0
#  request-burst: 100
#  excess-seconds: 10
#  delivery-seconds: 5
#  outbound-bytes: 262144
#  head-bytes: 16384
#  head-fields: 100
#  head-seconds: 10
#  first-message-seconds: 10
#  ping-seconds: 30
#  pong-seconds: 60
#  idle-seconds: 60
#  graphql-depth: 20
#  graphql-complexity: 20000
#  query-seconds: 60
#  query-rows: 1000000
#  query-bytes: 1073741824
#  queries: 64

# --- Pusher ----------------------------------------------------------------------------------------------------------

# Apps for Pusher clients, by id. See "Moving from Pusher, Soketi or Reverb" in the documentation.
#pusher:
#  1234: {key: shop-key, secret-file: /etc/roost/shop.secret, client-events: true}

# --- Operation -------------------------------------------------------------------------------------------------------

# The time, in seconds, over which a stopping node moves its clients to other nodes.
#drain-seconds: 5
# The log level: trace, debug, info, notice, warning, error or critical. The log format: text or json.
#log-level: info
#log-format: text
# The number of event loops that serve clients. Default: one for each core.
#loops: 2
# Whether to compress messages for clients that support it, and the size in bytes from which to compress.
#compression: true
#compression-threshold: 256
# Whether to send a message to many clients with one system call (io_uring): auto, always or never.
#batched-sends: auto
# How fast the node checks its log for damage (0 disables the check), and the minimum time between two checks.
#scrub: {bytes-per-second: 4194304, interval-seconds: 3600}
