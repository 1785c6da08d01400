apiVersion: 1
providers:
  - { name: pilgrimage, type: file, options: { path: /etc/grafana/dashboards } }
