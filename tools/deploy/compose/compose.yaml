# A complete cluster on one machine, for evaluation and staging: three log nodes, two gateways,
# push and media, behind HAProxy. docs/operations/installation.md describes how to start it.
name: quipu

x-server: &server
  image: ${QUIPU_IMAGE:-localhost/quipu}
  restart: unless-stopped
  read_only: true
  cap_drop: [ALL]
  security_opt: [no-new-privileges]
  stop_grace_period: 40s
  healthcheck:
    # The image has no HTTP client other than bash.
    test:
      - CMD
      - bash
      - -c
      - >-
        exec 3<>/dev/tcp/127.0.0.1/8080 &&
        printf 'GET /readyz HTTP/1.1\r\nHost: quipu\r\nConnection: close\r\n\r\n' >&3 &&
        head -n 1 <&3 | grep -qw 200
    interval: 5s
    start_period: 2m

x-log: &log
  <<: *server
  configs: [log.conf]
  networks:
    default:
      aliases: [log]

x-worker: &worker
  <<: *server
  configs: [worker.conf]

services:
  log-1:
    <<: *log
    command: >-
      --config /log.conf --set node.id=1 --set audit.key=/run/secrets/cosign-1.key
      --set tls.cert=/run/secrets/node-1.crt --set tls.key=/run/secrets/node-1.key
    secrets: [ca.crt, node-1.crt, node-1.key, cosign-1.key, token.key, log.key, number.key]
    volumes: ["log-1:/var/lib/quipu", "media:/var/lib/quipu-media"]
    ports: ["127.0.0.1:9082:9082"]
  log-2:
    <<: *log
    command: >-
      --config /log.conf --set node.id=2 --set audit.key=/run/secrets/cosign-2.key
      --set tls.cert=/run/secrets/node-2.crt --set tls.key=/run/secrets/node-2.key
    secrets: [ca.crt, node-2.crt, node-2.key, cosign-2.key, token.key, log.key, number.key]
    volumes: ["log-2:/var/lib/quipu", "media:/var/lib/quipu-media"]
    ports: ["127.0.0.1:9083:9082"]
  log-3:
    <<: *log
    command: >-
      --config /log.conf --set node.id=3 --set audit.key=/run/secrets/cosign-3.key
      --set tls.cert=/run/secrets/node-3.crt --set tls.key=/run/secrets/node-3.key
    secrets: [ca.crt, node-3.crt, node-3.key, cosign-3.key, token.key, log.key, number.key]
    volumes: ["log-3:/var/lib/quipu", "media:/var/lib/quipu-media"]
    ports: ["127.0.0.1:9084:9082"]

  # The aliases are the names under which ../haproxy/haproxy.cfg finds its servers.
  gateway:
    <<: *worker
    command: --config /worker.conf --roles gateway
    secrets:
      - ca.crt
      - {source: worker-gateway.crt, target: worker.crt}
      - {source: worker-gateway.key, target: worker.key}
      - token.key
      - log.key
      - number.key
      - push-address.key
    deploy: {replicas: 2}
    networks:
      default:
        aliases: [gateway.quipu.example.org]
  media:
    <<: *worker
    command: --config /worker.conf --roles media --set media.path=/var/lib/quipu-media/media
    secrets:
      - ca.crt
      - {source: worker-media.crt, target: worker.crt}
      - {source: worker-media.key, target: worker.key}
      - {source: token-media.key, target: token.key}
    volumes: ["media:/var/lib/quipu-media"]
    networks:
      default:
        aliases: [media.quipu.example.org]
  push:
    <<: *worker
    command: --config /worker.conf --roles push
    secrets:
      - ca.crt
      - {source: worker-push.crt, target: worker.crt}
      - {source: worker-push.key, target: worker.key}
      - push-address.key

  haproxy:
    image: ${HAPROXY_IMAGE:-docker.io/library/haproxy:3.0}
    entrypoint: [haproxy, -W, -db, -f, /haproxy.cfg]
    user: haproxy
    restart: unless-stopped
    read_only: true
    cap_drop: [ALL]
    security_opt: [no-new-privileges]
    sysctls: {net.ipv4.ip_unprivileged_port_start: 443}
    stop_signal: SIGTERM
    tmpfs: ["/run/haproxy:mode=1777"]
    configs: [haproxy.cfg]
    secrets: [{source: gateway.pem, target: /etc/haproxy/quipu.pem}]
    ports: ["${QUIPU_PUBLISH:-127.0.0.1:8443}:443"]

volumes:
  log-1:
  log-2:
  log-3:
  media:

configs:
  log.conf: {file: log.conf}
  worker.conf: {file: worker.conf}
  haproxy.cfg: {file: ../haproxy/haproxy.cfg}

secrets:
  ca.crt: {file: "${QUIPU_SECRETS:?}/ca.crt"}
  gateway.pem: {file: "${QUIPU_SECRETS:?}/gateway.pem"}
  node-1.crt: {file: "${QUIPU_SECRETS:?}/node-1.crt"}
  node-1.key: {file: "${QUIPU_SECRETS:?}/node-1.key"}
  node-2.crt: {file: "${QUIPU_SECRETS:?}/node-2.crt"}
  node-2.key: {file: "${QUIPU_SECRETS:?}/node-2.key"}
  node-3.crt: {file: "${QUIPU_SECRETS:?}/node-3.crt"}
  node-3.key: {file: "${QUIPU_SECRETS:?}/node-3.key"}
  cosign-1.key: {file: "${QUIPU_SECRETS:?}/cosign-1.key"}
  cosign-2.key: {file: "${QUIPU_SECRETS:?}/cosign-2.key"}
  cosign-3.key: {file: "${QUIPU_SECRETS:?}/cosign-3.key"}
  worker-gateway.crt: {file: "${QUIPU_SECRETS:?}/worker-gateway.crt"}
  worker-gateway.key: {file: "${QUIPU_SECRETS:?}/worker-gateway.key"}
  worker-push.crt: {file: "${QUIPU_SECRETS:?}/worker-push.crt"}
  worker-push.key: {file: "${QUIPU_SECRETS:?}/worker-push.key"}
  worker-media.crt: {file: "${QUIPU_SECRETS:?}/worker-media.crt"}
  worker-media.key: {file: "${QUIPU_SECRETS:?}/worker-media.key"}
  token-media.key: {file: "${QUIPU_SECRETS:?}/token-media.key"}
  token.key: {file: "${QUIPU_SECRETS:?}/token.key"}
  log.key: {file: "${QUIPU_SECRETS:?}/log.key"}
  number.key: {file: "${QUIPU_SECRETS:?}/number.key"}
  push-address.key: {file: "${QUIPU_SECRETS:?}/push-address.key"}
