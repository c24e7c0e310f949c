apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: roost
  labels: {app: roost}
spec:
  serviceName: roost-nodes
  replicas: 3
  # All nodes start at the same time. Their order does not matter.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app: roost}
  template:
    metadata:
      labels: {app: roost}
    spec:
      # A stopping node moves its clients to other nodes and finishes replication.
      terminationGracePeriodSeconds: 60
      # With service links, a service named `roost-ui` would create variables such as ROOST_UI_SERVICE_HOST, which look
      # like Roost settings.
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 6336
        runAsGroup: 6336
        fsGroup: 6336
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app: roost}
      containers:
        - name: roost
          image: roost
          env:
            - name: ROOST_NODE_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: ROOST_ADVERTISE
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
          ports:
            - {name: clients, containerPort: 6336}
            - {name: mqtt, containerPort: 1883}
            - {name: gossip, containerPort: 7336, protocol: UDP}
            - {name: bus, containerPort: 8336}
          # After a crash, a node with a large log takes minutes to start. During this time it is alive, but not ready.
          livenessProbe:
            httpGet: {path: /healthz, port: clients}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: clients}
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 1
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          resources:
            requests: {cpu: 500m, memory: 512Mi}
          volumeMounts:
            - {name: data, mountPath: /var/lib/roost}
            - {name: settings, mountPath: /etc/roost/roost.yaml, subPath: roost.yaml}
            - {name: keys, mountPath: /etc/roost/keys}
      volumes:
        - name: settings
          configMap: {name: roost-settings}
        - name: keys
          secret: {secretName: roost-keys, defaultMode: 0440}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 20Gi}
