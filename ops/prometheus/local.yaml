# Scrapes the node that `cargo run` starts, and evaluates the alert rules. `local.sh` runs Prometheus with this file.
global:
  scrape_interval: 5s
  evaluation_interval: 15s
rule_files: [rules.yaml]
scrape_configs:
  - job_name: abide
    static_configs:
      # The admin port accepts a loopback address without an entry in `admin.hosts`.
      - targets: ["127.0.0.1:9070"]
