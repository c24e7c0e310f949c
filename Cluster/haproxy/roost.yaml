# /etc/roost/roost.yaml on 10.0.0.1, one of three nodes behind a proxy on 10.0.0.10. Change the name and the addresses.
node-name: node-1
data: /var/lib/roost
listen: 10.0.0.1:6336
gossip: 10.0.0.1:7336
bus: 10.0.0.1:8336
join: [10.0.0.2:7336, 10.0.0.3:7336]

# These three files are the same on every node.
cluster-key-file: [/etc/roost/cluster.key]
auth-secret-file: /etc/roost/secret
users-file: /etc/roost/users

# The proxy whose X-Forwarded-For header the node trusts, and the origin of the web pages that the proxy serves.
trusted-proxies: [10.0.0.10]
origins: ["https://roost.example"]

# What users may do, by topic. `admin` is built in and may do everything.
roles:
  editor: {read: ["news/#"], write: ["news/#"], create: ["news/#"]}
  reader: {read: ["news/#"]}
