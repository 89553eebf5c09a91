# Three nodes, Prometheus and Grafana on one machine. Ports are published on loopback only.
name: abide

x-node: &node
  image: abide:0.1.17
  pull_policy: never
  restart: unless-stopped
  # The default `handlers.stop_wait` of 20s, and 40s for the rest of a stop.
  stop_grace_period: 60s
  read_only: true
  tmpfs: [/tmp]
  cap_drop: [ALL]
  extra_hosts: ["host.docker.internal:host-gateway"]

x-settings: &settings
  ABIDE_ADMIN__ADDR: 0.0.0.0:9070
  ABIDE_ADMIN__ALLOW_REMOTE: "true"
  ABIDE_ADMIN__HOSTS: node1,node2,node3
  ABIDE_INGRESS__HOSTS: node1,node2,node3
  ABIDE_PEER__ADDR: 0.0.0.0:5122
  ABIDE_PEER__ALLOW_PLAIN_REMOTE: "true"
  ABIDE_CLUSTER__JOIN: node1:5122,node2:5122,node3:5122
  # The nodes connect only if PROJECTED names a service.
  ABIDE_POSTGRES__SERVICES: ${PROJECTED:-[]}
  ABIDE_POSTGRES__URL: postgres://abide:abide@postgres/abide

services:
  node1:
    <<: *node
    environment:
      <<: *settings
      ABIDE_PEER__ADVERTISE: node1:5122
    ports: ["127.0.0.1:8080:8080", "127.0.0.1:9070:9070"]
    volumes: ["node1:/data"]
  node2:
    <<: *node
    environment:
      <<: *settings
      ABIDE_PEER__ADVERTISE: node2:5122
    ports: ["127.0.0.1:8082:8080", "127.0.0.1:9072:9070"]
    volumes: ["node2:/data"]
  node3:
    <<: *node
    environment:
      <<: *settings
      ABIDE_PEER__ADVERTISE: node3:5122
    ports: ["127.0.0.1:8083:8080", "127.0.0.1:9073:9070"]
    volumes: ["node3:/data"]
  postgres:
    image: postgres:15
    profiles: [postgres]
    ports: ["127.0.0.1:5432:5432"]
    environment:
      POSTGRES_USER: abide
      POSTGRES_PASSWORD: abide
    volumes: ["postgres:/var/lib/postgresql/data"]
  prometheus:
    image: prom/prometheus:v3.5.0
    ports: ["127.0.0.1:9090:9090"]
    volumes:
      - ./prometheus.yaml:/etc/prometheus/prometheus.yml:ro
      - ../prometheus/rules.yaml:/etc/prometheus/rules.yaml:ro
      - prometheus:/prometheus
  grafana:
    image: grafana/grafana:12.1.0
    ports: ["127.0.0.1:3000:3000"]
    environment:
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_AUTH_DISABLE_LOGIN_FORM: "true"
      GF_AUTH_BASIC_ENABLED: "false"
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /etc/abide/dashboards/overview.json
      GF_ANALYTICS_REPORTING_ENABLED: "false"
      GF_ANALYTICS_CHECK_FOR_UPDATES: "false"
      GF_ANALYTICS_CHECK_FOR_PLUGIN_UPDATES: "false"
      GF_NEWS_NEWS_FEED_ENABLED: "false"
      GF_PLUGINS_PREINSTALL_DISABLED: "true"
    volumes:
      - ./grafana/datasource.yaml:/etc/grafana/provisioning/datasources/abide.yaml:ro
      - ./grafana/dashboards.yaml:/etc/grafana/provisioning/dashboards/abide.yaml:ro
      - ../grafana:/etc/abide/dashboards:ro

volumes:
  node1:
  node2:
  node3:
  postgres:
  prometheus:
