scrape_configs:
  - job_name: abide
    scrape_interval: 5s
    static_configs:
      - targets: ["node1:9070", "node2:9070", "node3:9070"]
