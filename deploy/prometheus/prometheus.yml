# Scrapes the node ports of three nodes and loads the alerts. Change the addresses to those of your nodes.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - rules.yml

scrape_configs:
  - job_name: abide
    metrics_path: /metrics
    # With TLS, name the authority of the cluster. Prometheus needs no certificate of its own, and no token.
    # scheme: https
    # tls_config:
    #   ca_file: ca.pem
    static_configs:
      - targets:
          - node1:5122
          - node2:5122
          - node3:5122

  # For Kubernetes: scrapes all pods, including those that are not ready.
  # - job_name: abide
  #   metrics_path: /metrics
  #   kubernetes_sd_configs:
  #     - role: pod
  #   relabel_configs:
  #     - source_labels: [__meta_kubernetes_pod_label_app_kubernetes_io_name]
  #       regex: abide
  #       action: keep
  #     - source_labels: [__meta_kubernetes_pod_container_port_number]
  #       regex: "5122"
  #       action: keep
