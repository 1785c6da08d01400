# Three nodes: `docker compose up` (or docker-compose up, from 1.29 on), then http://localhost:8080, :8081 or :8082.
# Kafka clients on this machine connect to localhost:9092, :9093 or :9094, and those in other containers to broker1:19092.
# packaging/docker-compose.monitoring.yml adds Prometheus and Grafana.

x-environment: &environment
  # A container has to listen on all of its own addresses to be reachable from its host and from the others. A node that
  # listens beyond loopback requires credentials and TLS, which packaging/docker-compose.secure.yml sets up. This file
  # allows anonymous access instead, and `ports` below keeps it to this machine. Do not publish it on another address.
  PILGRIMAGE_LISTEN: 0.0.0.0:8080
  PILGRIMAGE_ALLOW_ANONYMOUS: "true"
  PILGRIMAGE_KAFKA_LISTEN: 0.0.0.0:9092,internal=0.0.0.0:19092
  # Other containers reach a node as http://broker1:8080; a Host that is not named is refused.
  PILGRIMAGE_ALLOWED_HOSTS: broker1,broker2,broker3
  # Among nodes, everything is encrypted, and a peer without the secret is refused.
  PILGRIMAGE_PEER_LISTEN: 0.0.0.0:9080
  PILGRIMAGE_JOIN: broker1:9080,broker2:9080,broker3:9080
  # The cluster is founded only when all three confirm that they have none, so a lost volume cannot start a second one.
  PILGRIMAGE_BOOTSTRAP_EXPECT: "3"
  PILGRIMAGE_CLUSTER_SECRET_FILE: /secret/cluster.key

x-container: &container
  image: pilgrimage
  read_only: true
  cap_drop:
    - ALL
  security_opt:
    - no-new-privileges:true

x-node: &node
  <<: *container
  depends_on:
    secret:
      condition: service_completed_successfully
  tmpfs:
    - /tmp
  # Keep this above shutdown_timeout, which is 25 s by default.
  stop_grace_period: 30s
  # The image has the health check.
  restart: unless-stopped

services:
  # Generates the secret of a new cluster, and ends. It alone builds the image: the nodes wait for it, and several builds of
  # one name at once get into each other's way.
  secret:
    <<: *container
    build: .
    entrypoint: ["sh", "-c"]
    command: ["umask 077; [ -s cluster.key ] || { head -c 32 /dev/urandom | base64 > new && mv new cluster.key; }"]
    working_dir: /secret
    network_mode: none
    volumes:
      - secret:/secret

  broker1:
    <<: *node
    environment:
      <<: *environment
      PILGRIMAGE_ID: broker1
      PILGRIMAGE_PEER_ADVERTISE: broker1:9080
      # What clients are told: those on this machine, and those that come through the listener `internal`.
      PILGRIMAGE_ADVERTISE: http://localhost:8080
      PILGRIMAGE_KAFKA_ADVERTISE: localhost:9092,internal=broker1:19092
    ports:
      - "127.0.0.1:8080:8080"
      - "127.0.0.1:9092:9092"
    volumes:
      - secret:/secret:ro
      - data1:/data

  broker2:
    <<: *node
    environment:
      <<: *environment
      PILGRIMAGE_ID: broker2
      PILGRIMAGE_PEER_ADVERTISE: broker2:9080
      PILGRIMAGE_ADVERTISE: http://localhost:8081
      PILGRIMAGE_KAFKA_ADVERTISE: localhost:9093,internal=broker2:19092
    ports:
      - "127.0.0.1:8081:8080"
      - "127.0.0.1:9093:9092"
    volumes:
      - secret:/secret:ro
      - data2:/data

  broker3:
    <<: *node
    environment:
      <<: *environment
      PILGRIMAGE_ID: broker3
      PILGRIMAGE_PEER_ADVERTISE: broker3:9080
      PILGRIMAGE_ADVERTISE: http://localhost:8082
      PILGRIMAGE_KAFKA_ADVERTISE: localhost:9094,internal=broker3:19092
    ports:
      - "127.0.0.1:8082:8080"
      - "127.0.0.1:9094:9092"
    volumes:
      - secret:/secret:ro
      - data3:/data

volumes:
  secret: {}
  data1: {}
  data2: {}
  data3: {}
