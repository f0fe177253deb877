# The manual's site: `make site`. Every warning fails the build.
site_name: t4
docs_dir: ../../sql-like-docs
exclude_docs: t4.1
use_directory_urls: false
strict: true
validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn
hooks: [hooks.py]

theme:
  name: material
  font: false # the default ones come from Google
  logo: icon.svg
  favicon: icon.svg
  palette:
    - {media: "(prefers-color-scheme: light)", scheme: default, primary: custom, accent: custom,
       toggle: {icon: material/weather-night, name: Dark theme}}
    - {media: "(prefers-color-scheme: dark)", scheme: slate, primary: custom, accent: custom,
       toggle: {icon: material/weather-sunny, name: Light theme}}
  features: [navigation.tabs, navigation.indexes, navigation.prune, navigation.footer, search.highlight]
extra_css: [style.css]
extra_javascript: [search.js]
extra:
  generator: false
plugins:
  - search:
      separator: '[\s\-,:;!=\[\]()"`/|]+|\.(?!\w)' # t4_revision and kv.get are one word each
      pipeline: [] # keeps short words, as in "no leader"
markdown_extensions:
  - pymdownx.highlight
  - pymdownx.superfences
  - toc:
      permalink: true
      toc_depth: 3
      slugify: !!python/object/apply:pymdownx.slugs.slugify {kwds: {case: lower}} # as on GitHub

# hooks.py expands the patterns.
nav:
  - Start here:
      - Contents: README.md
      - guide/start.md
      - guide/install.md
      - guide/production.md
      - guide/durability.md
      - guide/cluster.md
      - guide/operate.md
      - guide/harden.md
      - guide/backup.md
      - guide/time-travel.md
      - guide/move-from-etcd.md
      - guide/troubleshooting.md
  - Guides:
      - Decide: [guide/faq.md, guide/differences.md, guide/performance.md, guide/costs.md]
      - Use: [guide/console.md, guide/client.md, guide/branches.md, guide/fleet.md, guide/kubernetes-history.md]
      - Program: [guide/recipes.md, guide/watches.md, guide/rest.md, guide/gateway.md, guide/scripts.md,
                  guide/triggers.md, guide/git.md, guide/embedding.md]
      - Deploy: [guide/deploy.md, guide/operator.md, guide/object-store-s3.md, guide/object-store-gcs.md, guide/object-store-azure.md,
                 guide/single-server.md]
      - Switch to t4: [guide/kubernetes.md, guide/move-from-kine.md, guide/integrations.md, guide/move-from-go.md]
      - Secure: [guide/users.md, guide/openid.md, guide/seal.md, guide/audit.md]
      - Keep it running: [guide/monitoring.md, guide/tracing.md, guide/space.md, guide/limits.md, guide/lost.md, guide/recovery.md, guide/bucket.md, guide/standby.md,
                          guide/upgrade.md]
      - Write a plugin: [guide/*-plugin.md]
  - Reference:
      - ref/README.md
      - Settings (t4 run): ref/t4-run.md
      - errors.md
      - metrics.md
      - ref/limits.md
      - Commands: [ref/t4-*.md]
      - gRPC: [ref/api/*.md]
      - REST: [ref/rest/*.md]
      - ref/http.md
      - Lua: [ref/lua/README.md, ref/lua/kv.md, ref/lua/data.md, ref/lua/modules.md, ref/lua/library.md, ref/lua/testing.md]
      - ref/libt4.md
      - ref/kubernetes.md
  - Changelog: source/CHANGELOG.md
  - Internals:
      - internals/glossary.md
      - internals/invariants.md
      - internals/life-of-a-request.md
      - internals/object-log.md
      - internals/replication.md
      - internals/checkpoints.md
      - internals/restore.md
      - internals/branches.md
      - internals/fleets.md
      - internals/formats.md
      - internals/scripts.md
      - internals/counting.md
      - internals/large-values.md
      - internals/dependencies.md
