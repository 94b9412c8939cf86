global: { scrape_interval: 1s, evaluation_interval: 1s }
rule_files: [towpath.rules.yaml]
scrape_configs:
  - job_name: towpath
    static_configs: [{ targets: ["SERVICE"] }]
