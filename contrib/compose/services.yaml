# The services that one.yaml and three.yaml extend.
services:
  # Keeps the bucket in a volume. It has no published port, so only t4 can use the fixed key.
  s3:
    image: versity/versitygw:v1.8.0
    entrypoint:
      - sh
      - -c
      # --sidecar loses concurrent conditional writes. Only a volume that was made with it keeps it.
      - |
        mkdir -p /data/buckets/t4-data
        test ! -d /data/meta || exec versitygw posix --sidecar /data/meta /data/buckets
        exec versitygw posix /data/buckets
    environment:
      ROOT_ACCESS_KEY: &id local
      ROOT_SECRET_KEY: &secret local-secret
      VGW_PORT: 0.0.0.0:7070
      VGW_HEALTH: /health
      VGW_QUIET: "true"
    volumes: [s3:/data]
    healthcheck:
      test: [CMD, wget, -q, -O, /dev/null, "http://127.0.0.1:7070/health"]
      interval: 2s
      start_period: 1m
    restart: unless-stopped

  t4:
    build:
      context: ../..
      dockerfile: contrib/image/Dockerfile
    environment:
      T4_OBJECT_STORE: s3://t4-data/main
      T4_S3_ENDPOINT: http://s3:7070
      T4_S3_ACCESS_KEY_ID: *id
      T4_S3_SECRET_ACCESS_KEY: *secret
      # Docker's port forwarding does not come from loopback, so t4 would accept any Host.
      T4_HOST_WHITELIST: localhost
      T4_INITIAL_ACCESS: ${T4_INITIAL_ACCESS:-closed}
      T4_ENDPOINTS: 127.0.0.1:3379
    healthcheck:
      # This request needs a leader, but no user.
      test: [CMD, t4, auth, status]
      interval: 5s
      start_period: 1m
    read_only: true
    tmpfs: [/tmp]
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    stop_grace_period: 30s
    restart: unless-stopped
