# Scrapes the three control-plane nodes of `make sim-up`, at their default ports:
#
#   prometheus --config.file=compose/prometheus.yml --web.listen-address=127.0.0.1:9090
#
# For other ports, or for the cluster of `crosswind cluster up`, `crosswind cluster prometheus` prints this file.
scrape_configs:
  - job_name: control-plane
    scrape_interval: 1s
    static_configs:
      - targets: ["127.0.0.1:8081"]
        labels: {node: cp-aws-1, cloud: aws}
      - targets: ["127.0.0.1:8082"]
        labels: {node: cp-gcp-1, cloud: gcp}
      - targets: ["127.0.0.1:8083"]
        labels: {node: cp-azure-1, cloud: azure}
