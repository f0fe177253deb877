# One t4 server and a local S3 server, for development.
name: t4-one

services:
  s3:
    extends: {file: services.yaml, service: s3}

  t4:
    extends: {file: services.yaml, service: t4}
    depends_on: {s3: {condition: service_healthy}}
    hostname: t4
    ports: ["127.0.0.1:3379:3379"]
    volumes: [t4:/var/lib/t4]

volumes:
  s3:
  t4:
