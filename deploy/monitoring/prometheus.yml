# Prometheus on the machine that has the certificate and key of a client in /etc/prometheus.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - /etc/prometheus/alerts.yml

# The names of the jobs are those that TiKV's dashboards ask for.
scrape_configs:
  - job_name: pd
    # With this, the leader runs the checks of flaredb status, which the alert FlareDBUnhealthy needs.
    params: {health: ["1"]}
    scheme: https
    tls_config: &tls
      ca_file: /etc/prometheus/ca.crt
      cert_file: /etc/prometheus/client.prometheus.crt
      key_file: /etc/prometheus/client.prometheus.key
    static_configs:
      - targets: [10.0.0.1:2379, 10.0.0.2:2379, 10.0.0.3:2379]

  - job_name: tikv
    scheme: https
    tls_config: *tls
    # Each member of PD lists all stores, with the label "machine"; Prometheus scrapes each store once.
    # It keeps the last list of a member that is down, so delete the line of a member that you remove.
    http_sd_configs:
      - {url: "https://10.0.0.1:2379/metrics/targets", refresh_interval: 15s, tls_config: *tls}
      - {url: "https://10.0.0.2:2379/metrics/targets", refresh_interval: 15s, tls_config: *tls}
      - {url: "https://10.0.0.3:2379/metrics/targets", refresh_interval: 15s, tls_config: *tls}
