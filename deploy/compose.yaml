# docker compose -f deploy/compose.yaml up --detach --build
#
# Three members of PD and three stores on one machine, on a network of their own. On Linux, clients on this machine
# connect to 172.31.79.11:2379; elsewhere, run them in a container on this network. No port is published, so other
# machines cannot connect, and no certificates are needed.
name: flaredb

x-process: &process
  image: flaredb
  pull_policy: never
  restart: unless-stopped
  stop_grace_period: 60s
  read_only: true
  tmpfs: /tmp
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

services:
  pd1:
    <<: *process
    build: {context: .., dockerfile: deploy/Dockerfile} # for all
    command: >-
      pd --name pd1 --data-dir /data --insecure --initial-stores 3
      --client-urls http://172.31.79.11:2379 --peer-urls http://172.31.79.11:2380
      --initial-cluster pd1=http://172.31.79.11:2380,pd2=http://172.31.79.12:2380,pd3=http://172.31.79.13:2380
      --join http://172.31.79.11:2379,http://172.31.79.12:2379,http://172.31.79.13:2379
    volumes: ["pd1:/data", "backups:/backups"]
    env_file: [{path: pd.env, required: false}]
    networks: {default: {ipv4_address: 172.31.79.11}}

  pd2:
    <<: *process
    command: >-
      pd --name pd2 --data-dir /data --insecure --initial-stores 3
      --client-urls http://172.31.79.12:2379 --peer-urls http://172.31.79.12:2380
      --initial-cluster pd1=http://172.31.79.11:2380,pd2=http://172.31.79.12:2380,pd3=http://172.31.79.13:2380
      --join http://172.31.79.11:2379,http://172.31.79.12:2379,http://172.31.79.13:2379
    volumes: ["pd2:/data", "backups:/backups"]
    env_file: [{path: pd.env, required: false}]
    networks: {default: {ipv4_address: 172.31.79.12}}

  pd3:
    <<: *process
    command: >-
      pd --name pd3 --data-dir /data --insecure --initial-stores 3
      --client-urls http://172.31.79.13:2379 --peer-urls http://172.31.79.13:2380
      --initial-cluster pd1=http://172.31.79.11:2380,pd2=http://172.31.79.12:2380,pd3=http://172.31.79.13:2380
      --join http://172.31.79.11:2379,http://172.31.79.12:2379,http://172.31.79.13:2379
    volumes: ["pd3:/data", "backups:/backups"]
    env_file: [{path: pd.env, required: false}]
    networks: {default: {ipv4_address: 172.31.79.13}}

  store1:
    <<: *process
    command: >-
      server --data-dir /data --insecure --pd-endpoints 172.31.79.11:2379,172.31.79.12:2379,172.31.79.13:2379
      --addr 172.31.79.21:20160 --status-addr 172.31.79.21:20180
    volumes: ["store1:/data"]
    networks: {default: {ipv4_address: 172.31.79.21}}

  store2:
    <<: *process
    command: >-
      server --data-dir /data --insecure --pd-endpoints 172.31.79.11:2379,172.31.79.12:2379,172.31.79.13:2379
      --addr 172.31.79.22:20160 --status-addr 172.31.79.22:20180
    volumes: ["store2:/data"]
    networks: {default: {ipv4_address: 172.31.79.22}}

  store3:
    <<: *process
    command: >-
      server --data-dir /data --insecure --pd-endpoints 172.31.79.11:2379,172.31.79.12:2379,172.31.79.13:2379
      --addr 172.31.79.23:20160 --status-addr 172.31.79.23:20180
    volumes: ["store3:/data"]
    networks: {default: {ipv4_address: 172.31.79.23}}

  # docker compose --profile monitoring ... also starts these two. Grafana is at http://172.31.79.32:3000.
  prometheus:
    profiles: [monitoring]
    image: docker.io/prom/prometheus:v2.55.1
    restart: unless-stopped
    configs:
      - {source: prometheus, target: /etc/prometheus/prometheus.yml}
      - {source: alerts, target: /etc/prometheus/alerts.yml}
    volumes: ["prometheus:/prometheus"]
    networks: {default: {ipv4_address: 172.31.79.31}}

  grafana:
    profiles: [monitoring]
    image: docker.io/grafana/grafana:11.4.0
    restart: unless-stopped
    environment: {GF_AUTH_ANONYMOUS_ENABLED: "true"}
    configs:
      - {source: grafana-source, target: /etc/grafana/provisioning/datasources/prometheus.yaml}
      - {source: grafana-dashboards, target: /etc/grafana/provisioning/dashboards/flaredb.yaml}
      - {source: dashboard, target: /etc/grafana/dashboards/flaredb.json}
    volumes: ["grafana:/var/lib/grafana"]
    networks: {default: {ipv4_address: 172.31.79.32}}

configs:
  alerts: {file: monitoring/alerts.yml}
  dashboard: {file: monitoring/dashboard.json}
  prometheus:
    content: |
      global: {scrape_interval: 15s, evaluation_interval: 15s}
      rule_files: [/etc/prometheus/alerts.yml]
      scrape_configs:
        - job_name: pd
          params: {health: ["1"]} # for the alert FlareDBUnhealthy
          static_configs:
            - targets: ["172.31.79.11:2379", "172.31.79.12:2379", "172.31.79.13:2379"]
        - job_name: tikv
          static_configs:
            - targets: ["172.31.79.21:20180", "172.31.79.22:20180", "172.31.79.23:20180"]
  grafana-source:
    content: |
      apiVersion: 1
      datasources: [{name: Prometheus, type: prometheus, url: "http://172.31.79.31:9090", isDefault: true}]
  grafana-dashboards:
    content: |
      apiVersion: 1
      providers: [{name: FlareDB, options: {path: /etc/grafana/dashboards}}]

volumes: {prometheus: {}, grafana: {}, backups: {}, pd1: {}, pd2: {}, pd3: {}, store1: {}, store2: {}, store3: {}}

networks:
  default:
    ipam:
      config: [{subnet: 172.31.79.0/24}]
