# /etc/prometheus/alerts.yml: Roost's alerts. Act on `critical` immediately, and on `warning` the same day.
groups:
  - name: roost
    rules:
      - alert: RoostNodeDown
        expr: up{job="roost"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          description: "Start the node. If it is lost for good, start another one and run `roost cluster forget`."

      - alert: RoostMemberDead
        expr: max by (job) (roost_members{state="dead"}) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} members are dead"
          description: "They count for the ack `replicated`. Start them, or remove them with `roost cluster forget`."

      - alert: RoostPartition
        expr: roost_members{state="alive"} < on (job) group_left () count by (job) (up{job="roost"} == 1)
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} sees only {{ $value }} living members, including itself"
          description: "Prometheus reaches more nodes than that. Check the gossip port (UDP) between the nodes."

      - alert: RoostNotAccepting
        expr: roost_accepting == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} refuses messages"
          description: "Its disk is full, slow or broken, or it is out of memory or stopping. `/readyz` returns the reason."

      - alert: RoostDiskLow
        expr: roost_disk_low == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is low on disk space, and limits how much each user may write"
          description: "Delete large topics, shorten their retention, or enlarge the disk."

      - alert: RoostDiskFilling
        expr: roost_disk_free_bytes / roost_disk_size_bytes < 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} has {{ $value | humanizePercentage }} free space"
          description: "Free some space, delete topics, or shorten their retention. A node with a full disk refuses messages."

      - alert: RoostDiskDamaged
        expr: increase(roost_log_damaged_parts_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} has damaged data"
          description: "The node repairs it from its peers. Replace the disk: it will lose more."

      - alert: RoostRepairStalled
        expr: roost_log_stretches_missing > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot repair its log"
          description: "A dead member may have the missing records. Start it, or remove it with `roost cluster forget`."

      - alert: RoostReplicationLag
        expr: roost_lane_lag > 10000
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.peer }} is {{ $value }} records behind {{ $labels.instance }}"
          description: "Check the disk and the network of {{ $labels.peer }}."

      - alert: RoostReplicationStalled
        expr: min_over_time(roost_lane_lag[5m]) > 0 and resets(roost_lane_lag[5m]) == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.peer }} receives nothing from {{ $labels.instance }}"
          description: "Its lag has not decreased for 5 minutes. Check the bus port (TCP) between the two nodes."

      - alert: RoostSlowConsumers
        expr: rate(roost_slow_consumers_total[5m]) * 60 > 10
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} clients per minute read too slowly from {{ $labels.instance }}"
          description: "They read from the log, which costs more. Check the clients and their network."

      - alert: RoostSlowDelivery
        expr: |
          histogram_quantile(0.99, sum by (job, instance, le) (rate(roost_delivery_seconds_bucket{from="own"}[5m]))) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} takes {{ $value }} s to deliver a message"
          description: "Its processors have too much to do, or its clock is wrong. Move clients to other nodes."

      - alert: RoostMessagesLost
        expr: increase(roost_gaps_total[5m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Subscribers of {{ $labels.instance }} have missed messages"
          description: "They were disconnected for longer than the retention, or messages were lost. The `gap` contains the reason."

      - alert: RoostConnectionsRefused
        expr: rate(roost_websockets_refused_total{reason=~"connections|address|rate"}[5m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} refuses clients: the limit for {{ $labels.reason }} is reached"
          description: "Add nodes, or raise `connections`, `connections-per-address` or `upgrades-per-second`."

      - alert: RoostStrangers
        expr: |
          rate(roost_gossip_packets_refused_total{reason=~"forged|unknownKey|wrongCluster"}[5m]) > 0
          or rate(roost_bus_frames_refused_total{reason=~"forged|unknownKey|wrongCluster"}[5m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} refuses packets from other nodes ({{ $labels.reason }})"
          description: "A node has a different cluster key or name, or a stranger can reach the ports between the nodes."

      - alert: RoostClockJumped
        expr: abs(roost_clock_jump_seconds) > 1
        labels: {severity: warning}
        annotations:
          summary: "The clock of {{ $labels.instance }} jumped by {{ $value }} s"
          description: "Set the clock within 10 minutes, and the jump has no effect."
