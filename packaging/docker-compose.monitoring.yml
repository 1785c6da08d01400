# Adds Prometheus with the alert rules, and Grafana with the dashboard, to docker-compose.yml. From the repository's root:
#
#   docker compose -f docker-compose.yml -f packaging/docker-compose.monitoring.yml up
#
# The dashboard is at http://localhost:3000, and the alerts are at http://localhost:9090/alerts. Neither has a login, so
# do not publish them on another address. With docker-compose.secure.yml, see compose/prometheus.yml.

x-container: &container
  cap_drop:
    - ALL
  security_opt:
    - no-new-privileges:true
  restart: unless-stopped

services:
  prometheus:
    <<: *container
    image: prom/prometheus:v3.5.0
    ports:
      - "127.0.0.1:9090:9090"
    volumes:
      - ./packaging/compose/prometheus.yml:/etc/prometheus/prometheus.yml:ro
      - ./packaging/helm/pilgrimage/files/alerts.yaml:/etc/prometheus/alerts.yaml:ro
      - prometheus:/prometheus

  grafana:
    <<: *container
    image: grafana/grafana:12.1.0
    environment:
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_AUTH_BASIC_ENABLED: "false"
      GF_AUTH_DISABLE_LOGIN_FORM: "true"
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /etc/grafana/dashboards/pilgrimage.json
      GF_ANALYTICS_REPORTING_ENABLED: "false"
      GF_ANALYTICS_CHECK_FOR_UPDATES: "false"
      GF_ANALYTICS_CHECK_FOR_PLUGIN_UPDATES: "false"
      GF_PLUGINS_PREINSTALL_DISABLED: "true"
    ports:
      - "127.0.0.1:3000:3000"
    volumes:
      - ./packaging/compose/grafana-datasource.yml:/etc/grafana/provisioning/datasources/prometheus.yml:ro
      - ./packaging/compose/grafana-dashboards.yml:/etc/grafana/provisioning/dashboards/pilgrimage.yml:ro
      - ./packaging/helm/pilgrimage/files/dashboard.json:/etc/grafana/dashboards/pilgrimage.json:ro

volumes:
  prometheus: {}
