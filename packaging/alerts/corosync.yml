# Alert rules for Prometheus. Load them with `rule_files` in prometheus.yml, and get the metrics from the address that
# system.metrics_address names on each node, with the job name "corosync".
#
# Each daemon judges what it knows with the diagnosis of `corosyncctl doctor`, and exports the result as corosync_finding.
groups:
  - name: corosync
    rules:
      - alert: CorosyncNoMetrics
        expr: up{job="corosync"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "corosync on {{ $labels.instance }} is not responding"
          action: "Run `systemctl status corosync` there. `corosyncctl history` on another node shows the likely cause."

      - alert: CorosyncCritical
        expr: corosync_finding{severity="critical"} == 1
        for: 10s
        annotations: &finding
          summary: "{{ $labels.cause }}{{ with $labels.name }} on {{ . }}{{ end }}, reported by {{ $labels.instance }}"
          action: "Run `corosyncctl doctor` on {{ $labels.instance }}: it shows the evidence and the remedy."

      # An incident that is over at once, such as a crash with a restart, remains a finding for longer than this.
      - alert: CorosyncWarning
        expr: corosync_finding{severity="warning"} == 1
        for: 1m
        annotations: *finding

      # CorosyncWarning fires too, but cannot name the arbiter.
      - alert: CorosyncArbiterDown
        expr: corosync_arbiter_up == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "the arbiter {{ $labels.address }} does not answer {{ $labels.instance }}"
          action: "Run `systemctl status corosync-arbiter` on its machine, and check the network to it."

      - alert: CorosyncArbiterRecord
        expr: corosync_arbiter_record_fault == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "the arbiter {{ $labels.address }} cannot keep its record, so a failover may need force"
          action: "Run `journalctl -u corosync-arbiter` on its machine. Its state directory must be writable and persistent."

      # No delay: on Proxmox VE, a hung pmxcfs can get all nodes reset within a minute.
      - alert: CorosyncClientHung
        expr: corosync_clients_hung > 0
        labels: {severity: critical}
        annotations:
          summary: "a program on {{ $labels.instance }} does not read its cluster messages"
          action: "Run `corosyncctl doctor` on any node: it names the program and its process id."

      # After a restart of all nodes, locks wait for up to a minute by design.
      - alert: CorosyncLocksBlocked
        expr: corosync_locks_blocked == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} grants no locks, so jobs that need one do not run there"
          action: "Run `corosyncctl claims` there: it shows the reason and the remedy."

      # The only warning before a node is evicted, and then fenced.
      - alert: CorosyncNearMiss
        expr: corosync_last_near_miss_ratio > 0 and increase(corosync_near_misses_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "delivery on {{ $labels.instance }} stalled for {{ $value | humanizePercentage }} of the time that evicts a node"
          action: "Run `corosyncctl history`: it shows the length of each stall, and which nodes were silent."

      # Senders that are not nodes of the cluster have no finding.
      - alert: CorosyncForeignPackets
        expr: increase(corosync_dropped_packets_total{reason=~"other_key|other_cipher|other_cluster|forged"}[15m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is dropping foreign or unauthenticated packets ({{ $labels.reason }})"
          action: "Compare the key, cluster_name and cipher on all nodes. If they match, the sender is outside the cluster."
