# The three nodes of docker-compose.yml with authentication and TLS. From the repository's root:
#
#   echo COMPOSE_FILE=docker-compose.yml:packaging/docker-compose.secure.yml >> .env
#   PILGRIMAGE_ADMIN_PASSWORD=... docker compose up --detach
#   docker compose exec -T broker1 cat /secret/tls/ca.pem > ca.pem
#   curl --cacert ca.pem --user admin https://localhost:8080/v1/whoami
#
# Keep that line in .env, which Compose reads in every shell: with docker-compose.yml alone, the nodes refuse these
# volumes. Without a password, one node generates it and names the file in `docker compose logs`.

x-environment: &environment
  PILGRIMAGE_ALLOW_ANONYMOUS: "false"
  PILGRIMAGE_AUTH: "true"
  PILGRIMAGE_ADMIN_PASSWORD: ${PILGRIMAGE_ADMIN_PASSWORD:-}
  PILGRIMAGE_TLS_CERT: /secret/tls/server.pem
  PILGRIMAGE_TLS_KEY: /secret/tls/server-key.pem
  # For the health check and other commands in the container.
  PILGRIMAGE_CA_FILE: /secret/tls/ca.pem
  PILGRIMAGE_URL: https://127.0.0.1:8080

x-node: &node
  depends_on:
    certificates:
      condition: service_completed_successfully

services:
  # Makes a development CA and a certificate at the first start, and discards the CA's key. Certificates of your own
  # go to the same paths, readable by user 10001.
  certificates:
    image: pilgrimage
    depends_on:
      secret:
        condition: service_completed_successfully
    entrypoint: ["sh", "-c"]
    command: ["[ -s tls/server-key.pem ] || { pilgrimage tls init --force --host broker1,broker2,broker3 && rm tls/ca-key.pem; }"]
    working_dir: /secret
    network_mode: none
    read_only: true
    cap_drop:
      - ALL
    security_opt:
      - no-new-privileges:true
    volumes:
      - secret:/secret

  broker1:
    <<: *node
    environment:
      <<: *environment
      PILGRIMAGE_ADVERTISE: https://localhost:8080

  broker2:
    <<: *node
    environment:
      <<: *environment
      PILGRIMAGE_ADVERTISE: https://localhost:8081

  broker3:
    <<: *node
    environment:
      <<: *environment
      PILGRIMAGE_ADVERTISE: https://localhost:8082
