# Tests of the alerting rules: promtool test rules alerts.yaml
rule_files: [../alerts.yaml]
tests:
  - name: a daemon fails, one restarts, one never starts, and another program fails
    interval: 1m
    input_series:
      - {series: 'up{job="hosts", instance="a"}', values: 1x4 0x200}
      - {series: 'tapestry_ready{job="hosts", instance="a"}', values: 1x4 stale}
      - {series: 'up{job="tapestry", instance="b"}', values: 1x176 0 0 1x9}
      - {series: 'up{job="tapestry", instance="c"}', values: _x5 0x200}
      - {series: 'up{job="hosts", instance="d"}', values: 0x200}
    alert_rule_test:
      - alertname: TapestryDown
        eval_time: 6m
        exp_alerts: []
      - alertname: TapestryDown
        eval_time: 178m
        exp_alerts:
          - exp_labels: {job: hosts, instance: a, severity: critical}
            exp_annotations:
              summary: a cannot be scraped
              description: The daemon or its host is down. Run systemctl status tapestry there.
          - exp_labels: {job: tapestry, instance: c, severity: critical}
            exp_annotations:
              summary: c cannot be scraped
              description: The daemon or its host is down. Run systemctl status tapestry there.
  - name: conditions of each severity begin and end
    interval: 1m
    input_series:
      - {series: 'tapestry_conditions{job="hosts", instance="a", kind="datastore_unwritable", severity="critical"}', values: 1x20 stale}
      - {series: 'tapestry_conditions{job="hosts", instance="b", kind="not_member", severity="critical"}', values: 1x20 stale}
      - {series: 'tapestry_conditions{job="hosts", instance="a", kind="backend_down", severity="error"}', values: 2x20 stale}
      - {series: 'tapestry_conditions{job="hosts", instance="a", kind="host_failed", severity="warning"}', values: 1x20 stale}
      - {series: 'tapestry_conditions{job="hosts", instance="b", kind="host_failed", severity="warning"}', values: 1x20 stale}
      - {series: 'tapestry_conditions{job="hosts", instance="b", kind="access", severity="warning"}', values: 1x30}
    alert_rule_test:
      - alertname: TapestryCriticalCondition
        eval_time: 2m
        exp_alerts:
          - exp_labels: {job: hosts, instance: a, kind: datastore_unwritable, severity: critical}
            exp_annotations:
              summary: a is not ready (datastore_unwritable)
              description: tapestry status gives the cause and the fix.
      - alertname: TapestryDegraded
        eval_time: 4m
        exp_alerts: []
      - alertname: TapestryDegraded
        eval_time: 5m
        exp_alerts:
          - exp_labels: {job: hosts, instance: a, kind: backend_down, severity: warning}
            exp_annotations:
              summary: A part of a does not work (backend_down)
              description: tapestry status gives the cause and the fix.
      - alertname: TapestryWarning
        eval_time: 15m
        exp_alerts:
          - exp_labels: {job: hosts, kind: host_failed, severity: info}
            exp_annotations:
              summary: host_failed is reported by 2 of the daemons
              description: tapestry status gives the cause and the fix.
      - alertname: TapestryCriticalCondition
        eval_time: 22m
        exp_alerts: []
      - alertname: TapestryDegraded
        eval_time: 22m
        exp_alerts: []
      - alertname: TapestryWarning
        eval_time: 22m
        exp_alerts: []
  - name: the only peer of a stops gracefully, and that of b crashes
    interval: 1m
    input_series:
      - {series: 'tapestry_links{instance="a"}', values: 0x5}
      - {series: 'tapestry_links{instance="b"}', values: 0x5}
      - {series: 'tapestry_known_nodes{instance="a"}', values: 1x5}
      - {series: 'tapestry_known_nodes{instance="b"}', values: 1x5}
      - {series: 'tapestry_ready{instance="a"}', values: 1x5}
      - {series: 'tapestry_ready{instance="b"}', values: 0x5}
    alert_rule_test:
      - alertname: TapestryAlone
        eval_time: 3m
        exp_alerts:
          - exp_labels: {instance: b, severity: critical}
            exp_annotations:
              summary: b has lost all its neighbors
              description: The node knows other nodes but cannot reach any. Check the network and the firewall.
  - name: a port is public on purpose
    interval: 1m
    input_series:
      - {series: 'tapestry_conditions{job="t", instance="c", kind="access", severity="warning"}', values: 1x20}
    alert_rule_test:
      - alertname: TapestryWarning
        eval_time: 20m
        exp_alerts: []
