# Alerts for Prometheus: `rule_files: [alerts.yml]`. What to do about each one: monitoring.md.
groups:
  - name: tenure
    rules:
      - alert: TenureNotReady
        expr: tenure_ready == 0 or up{job="tenure"} == 0
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} serves no requests: nobody gets or renews a lock there"
      - alert: TenureAbsent
        # With the second part, servers that are scraped under another job name count, too.
        expr: absent(up{job="tenure"}) and on () absent(tenure_ready)
        for: 2m
        labels: { severity: page }
        annotations:
          summary: "Prometheus finds no server: none runs, or none is monitored"
      - alert: TenureFollowerBehind
        expr: tenure_raft_follower_lag > 100
        for: 2m
        labels: { severity: warn }
        annotations:
          summary: "Node {{ $labels.peer }} lacks {{ $value }} entries: the cluster survives one failure less"
      - alert: TenureWaiterStuck
        # Candidates of an election do not count.
        expr: tenure_oldest_waiter_seconds > 600
        labels: { severity: warn }
        annotations:
          summary: "A request has waited for {{ $value | humanizeDuration }}: tenure ls --waited --sort waiters"
      - alert: TenureJobFailed
        # With the range, a frequent job that fails now and then has one alert, and not many.
        expr: max by (job, name) (max_over_time(tenure_job_state{state="failed"}[5m])) == 1
        labels: { severity: warn }
        annotations:
          summary: "A run of {{ $labels.name }} has failed: tenure jobs show {{ $labels.name }}"
      - alert: TenureJobOverdue
        expr: max by (job, name) (tenure_job_state{state="overdue"}) == 1
        labels: { severity: warn }
        annotations:
          summary: "{{ $labels.name }} is due, but no machine runs it: tenure jobs"
      - alert: TenureJobHung
        expr: max by (job, name) (tenure_job_state{state="hung"}) == 1
        labels: { severity: warn }
        annotations:
          summary: "A run of {{ $labels.name }} takes too long, and blocks the next one: tenure jobs"
      - alert: TenureReleaseAfterLoss
        expr: increase(tenure_releases_lost_total[10m]) > 0
        labels: { severity: warn }
        annotations:
          summary: "A holder released what it had lost: it may have worked without the lock"
      - alert: TenureWritesLost
        # A server that has just started can find the loss before its first scrape, so that the counter never rises.
        expr: >-
          increase(tenure_lost_writes_total[1h]) > 0
          or (tenure_lost_writes_total > 0 and on (job, instance) tenure_uptime_seconds < 3600)
        labels: { severity: page }
        annotations:
          summary: "The storage has lost writes ({{ $labels.kind }}): a lock may have had two holders"
      - alert: TenureGrantsPaused
        # A pause can begin and end between two scrapes. Then only the restored records show it.
        expr: max by (job) (max_over_time(tenure_store_paused[1h]) > 0 or increase(tenure_store_restored_total[1h]) > 0)
        labels: { severity: warn }
        annotations:
          summary: "The database may have lost writes: new grants paused while the servers restored locks, but not rows"
      - alert: TenureSlowDisk
        expr: histogram_quantile(0.99, sum by (le, instance) (rate(tenure_log_sync_seconds_bucket[5m]))) > 0.1
        for: 5m
        labels: { severity: warn }
        annotations:
          summary: "Syncs of the log take {{ $value | humanizeDuration }} (p99), and so does every lock"
      - alert: TenureBeatsLate
        # Sessions of our clients live for 15 s and are kept alive every 5 s.
        expr: tenure_heartbeat_margin_seconds < 5
        for: 2m
        labels: { severity: warn }
        annotations:
          summary: "A session was kept alive {{ $value | humanizeDuration }} before its end: its TTL is short, or the database is slow"
      - alert: TenureDiskErrors
        expr: increase(tenure_log_errors_total[5m]) > 0
        labels: { severity: page }
        annotations:
          summary: "The disk refused {{ $labels.op }}: nothing unsynced is acknowledged, and requests may get 503"
      - alert: TenureDiskFull
        # A tenth of the disk, if you know its size; a gigabyte is some months of a busy server.
        expr: tenure_disk_free_bytes < 1073741824
        for: 5m
        labels: { severity: warn }
        annotations:
          summary: "{{ $value | humanize }} left on the log's disk"
      - alert: TenureCompactionRefused
        expr: tenure_store_compaction_refused == 1
        labels: { severity: page }
        annotations:
          summary: "etcd is half full, nobody compacts it, and Tenure may not: when it is full, all locks are lost"
      - alert: TenureKeyExpires
        expr: tenure_key_expiry_seconds < 14 * 86400
        labels: { severity: warn }
        annotations:
          summary: "The key {{ $labels.key }} runs out in {{ $value | humanizeDuration }}: tenure keys rotate {{ $labels.key }} --expires 90d"
      - alert: TenureCertificateExpires
        expr: tenure_tls_expiry_seconds < 14 * 86400
        labels: { severity: warn }
        annotations:
          summary: "The certificate runs out in {{ $value | humanizeDuration }}"
