global:
  evaluation_interval: 15s
# This path resolves in the repository and in the container.
rule_files: [../prometheus/rules.yaml]
scrape_configs:
  - job_name: abide
    scrape_interval: 5s
    static_configs:
      - targets: ["node1:9070", "node2:9070", "node3:9070"]
