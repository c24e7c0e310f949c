# The DNS name by which nodes find each other. It lists all pods, including those that are not ready yet.
apiVersion: v1
kind: Service
metadata:
  name: roost-nodes
  labels: {app: roost}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: roost}
  ports:
    - {name: gossip, port: 7336, protocol: UDP}
    - {name: bus, port: 8336}
---
# The address for clients. It routes only to nodes that are ready.
apiVersion: v1
kind: Service
metadata:
  name: roost
  labels: {app: roost}
spec:
  selector: {app: roost}
  ports:
    - {name: clients, port: 6336, targetPort: clients}
    - {name: mqtt, port: 1883, targetPort: mqtt}
