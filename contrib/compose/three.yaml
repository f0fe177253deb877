# Three t4 servers and a local S3 server, for development.
name: t4-three

services:
  s3:
    extends: {file: services.yaml, service: s3}

  t4-1:
    extends: {file: services.yaml, service: t4}
    depends_on: {s3: {condition: service_healthy}}
    hostname: t4-1
    command: run --peer-listen=0.0.0.0:3380 --advertise-peer=t4-1:3380
    ports: ["127.0.0.1:13379:3379"]
    volumes: [t4-1:/var/lib/t4]

  t4-2:
    extends: {file: services.yaml, service: t4}
    depends_on: {s3: {condition: service_healthy}}
    hostname: t4-2
    command: run --peer-listen=0.0.0.0:3380 --advertise-peer=t4-2:3380
    ports: ["127.0.0.1:23379:3379"]
    volumes: [t4-2:/var/lib/t4]

  t4-3:
    extends: {file: services.yaml, service: t4}
    depends_on: {s3: {condition: service_healthy}}
    hostname: t4-3
    command: run --peer-listen=0.0.0.0:3380 --advertise-peer=t4-3:3380
    ports: ["127.0.0.1:33379:3379"]
    volumes: [t4-3:/var/lib/t4]

volumes:
  s3:
  t4-1:
  t4-2:
  t4-3:
