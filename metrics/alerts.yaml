# Prometheus alerting rules for the metrics of a tapestry node.
groups:
  - name: tapestry
    rules:
      # A target is a daemon if its job has tapestry in its name, or if it was one in the last week.
      - alert: TapestryDown
        expr: up{job=~".*tapestry.*"} == 0 or (up == 0 and on (job, instance) last_over_time(tapestry_ready[7d]))
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot be scraped"
          description: "The daemon or its host is down. Run systemctl status tapestry there."
      # TapestryNotReady covers the excluded kinds.
      - alert: TapestryCriticalCondition
        expr: tapestry_conditions{severity="critical", kind!~"not_member|join_failed"} > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is not ready ({{ $labels.kind }})"
          description: "tapestry status gives the cause and the fix."
      - alert: TapestryDegraded
        expr: tapestry_conditions{severity="error"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A part of {{ $labels.instance }} does not work ({{ $labels.kind }})"
          description: "tapestry status gives the cause and the fix."
      # One alert for each kind, because all neighbors report a failed host. The kind access is a choice.
      - alert: TapestryWarning
        expr: count by (job, kind) (tapestry_conditions{severity="warning", kind!="access"} > 0)
        for: 15m
        labels: {severity: info}
        annotations:
          summary: "{{ $labels.kind }} is reported by {{ $value }} of the daemons"
          description: "tapestry status gives the cause and the fix."
      - alert: TapestryNotReady
        expr: tapestry_ready == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is not an active member of its overlay"
          description: "The node serves no part of the overlay, and its published objects are not renewed. /readyz gives the reason; its seeds may be unreachable."
      # A node whose neighbors have all stopped gracefully is still ready.
      - alert: TapestryAlone
        expr: tapestry_links == 0 and on (instance) tapestry_known_nodes > 0 and on (instance) tapestry_ready == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has lost all its neighbors"
          description: "The node knows other nodes but cannot reach any. Check the network and the firewall."
      - alert: TapestryPublishesLate
        expr: tapestry_publish_late_seconds > 60
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is behind schedule in republishing"
          description: "Objects may expire before they are renewed. The node publishes more than it or the overlay can handle (docs/operations/sizing.md)."
      - alert: TapestryRefusesPointers
        expr: sum by (instance, limit) (rate(tapestry_pointers_refused_total[10m])) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is refusing pointers at a limit ({{ $labels.limit }})"
          description: "Raise that limit (--max-pointer-memory, --max-pointers, --max-server-pointers or --max-pointer-bytes), add nodes, or find the node that publishes too many objects."
      - alert: TapestryNeighborsSuspected
        expr: tapestry_links_suspect > 0.25 * tapestry_links
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A quarter of the neighbors of {{ $labels.instance }} are unresponsive"
          description: "The network is losing packets, or the node is too busy to read them. Check its CPU load first."
      - alert: TapestryFaults
        expr: sum by (instance, fault) (rate(tapestry_faults_total[10m])) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} sees protocol violations by other nodes ({{ $labels.fault }})"
          description: "A peer runs an incompatible version or is malicious. The daemon's log identifies it."
