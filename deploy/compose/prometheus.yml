rule_files: [../monitoring/alerts.yaml]
scrape_configs:
  - job_name: pier
    static_configs:
      - targets: ["node1:9500", "node2:9500", "node3:9500"]
