# Alert rules for Prometheus. Load them with `rule_files` in prometheus.yml, and get the metrics from the address that
# system.metrics_address names on each node, with the job name "corosync".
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

      - alert: CorosyncNoQuorum
        expr: corosync_quorate == 0
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has lost quorum and cannot run services"
          action: "Run `corosyncctl history` to see the cause. `corosyncctl quorum explain` shows which votes are missing."

      - alert: CorosyncQuorumAtRisk
        expr: corosync_quorate == 1 and corosync_votes_present - 1 < corosync_votes_needed
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} will lose quorum if one more vote is lost"
          action: "Bring the missing nodes back. `corosyncctl status` lists them."

      - alert: CorosyncNodeMissing
        expr: corosync_ring_member == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "node {{ $labels.node }} is not in the ring of {{ $labels.instance }}"
          action: "Run `corosyncctl history` to see the cause."

      - alert: CorosyncLinkDown
        expr: corosync_link_up == 0 and on (instance, node) corosync_peer_up == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "link {{ $labels.link }} from {{ $labels.instance }} to node {{ $labels.node }} is down"
          action: "Traffic has failed over to another link. Check interfaces, cables and switch ports of this network."

      - alert: CorosyncLinkLosesPackets
        expr: corosync_link_received_loss_ratio > 0.05 or corosync_link_sent_loss_ratio > 0.05
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "packet loss on link {{ $labels.link }} between {{ $labels.instance }} and node {{ $labels.node }}"
          action: "Check interfaces, cables, switch ports and socket buffers along the path."

      - alert: CorosyncPaused
        expr: increase(corosync_pauses_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "corosync on {{ $labels.instance }} was paused"
          action: "The CPU is overloaded, or the hypervisor paused the virtual machine. Without real-time priority, this happens more often."

      - alert: CorosyncSlowToken
        expr: corosync_token_interval_seconds > corosync_token_timeout_seconds / 2
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "a token rotation takes more than half of the token timeout"
          action: "Raise totem.token on all nodes, and run `corosyncctl reload`."

      - alert: CorosyncUnstableRing
        expr: increase(corosync_ring_installations_total[15m]) > 6
        labels: {severity: warning}
        annotations:
          summary: "membership is flapping on {{ $labels.instance }}"
          action: "Run `corosyncctl history` to see which node keeps leaving."

      - alert: CorosyncStateDirectory
        expr: corosync_state_directory_writable == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "the state directory on {{ $labels.instance }} cannot be written"
          action: "Free space or repair the disk. A restart is not needed."

      - alert: CorosyncForeignPackets
        expr: increase(corosync_dropped_packets_total{reason=~"other_key|other_cipher|other_cluster|forged"}[15m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is dropping foreign or unauthenticated packets ({{ $labels.reason }})"
          action: "Compare the key, cluster_name and cipher on all nodes. If they match, the sender is outside the cluster."

      - alert: CorosyncQuorumDevice
        expr: corosync_quorum_device_votes == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "the quorum device does not vote for {{ $labels.instance }}"
          action: "Run `systemctl status corosync-qdevice` there, and check the corosync-qnetd server."

      - alert: CorosyncSlowMachine
        expr: rate(corosync_late_seconds_total[5m]) > 0.1
        labels: {severity: warning}
        annotations:
          summary: "corosync on {{ $labels.instance }} has high scheduling latency"
          action: "Check CPU load on the machine and CPU steal time on its hypervisor."

      - alert: CorosyncNoSocket
        expr: corosync_socket_open == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "corosync on {{ $labels.instance }} has no socket on link {{ $labels.link }}"
          action: "The address is not configured, or the UDP port is in use: check `ip -br addr` and `ss -ulnp`."

      - alert: CorosyncFault
        expr: >-
          time() - corosync_last_event_timestamp_seconds{kind=~"address_taken|client_cut_off|clock_set|copied|duplicate_node|invitation_reused|path_mtu|reload_refused|selective_loss|stalled"} < 300
        labels: {severity: warning}
        annotations:
          summary: "node {{ $labels.node }}: {{ $labels.kind }}, reported by {{ $labels.instance }}"
          action: "Run `corosyncctl history` to see the cause."
