# `make docs` builds this site into build/site. scripts/docs_site.py adds the pages that are not in docs/.
site_name: Crosswind
site_dir: build/site
use_directory_urls: false
strict: true
validation:
  omitted_files: warn
  unrecognized_links: warn
  anchors: warn
hooks: [scripts/docs_site.py]
theme:
  name: material
  font: false # it would be loaded from another site
  features: [content.code.copy, navigation.footer, navigation.top, search.highlight]
  palette:
    - media: "(prefers-color-scheme: light)"
      scheme: default
      primary: blue grey
      toggle: { icon: material/weather-night, name: Switch to dark mode }
    - media: "(prefers-color-scheme: dark)"
      scheme: slate
      primary: blue grey
      toggle: { icon: material/weather-sunny, name: Switch to light mode }
extra_css: [site.css]
markdown_extensions:
  - pymdownx.highlight
  - pymdownx.superfences
  - toc:
      permalink: true
      toc_depth: 3
plugins:
  - search
  - mkdocstrings:
      handlers:
        python:
          options:
            docstring_style: null
            extensions: [scripts/docs_site.py:ListArguments]
            filters: ["!^_"]
            merge_init_into_class: true
            heading_level: 3
            members_order: source
            separate_signature: true
            show_bases: false
            show_root_heading: true
            show_signature_annotations: true
            show_source: false
nav:
  - README.md
  - Start:
      - docs/start/install.md
      - docs/start/first-test.md
      - docs/start/concepts.md
      - docs/start/report.md
      - docs/start/verdicts.md
      - docs/start/choose.md
      - docs/start/dev-container.md
      - docs/start/alternatives.md
  - The orchestrator:
      - docs/orchestrator/orchestrator.md
      - docs/orchestrator/default-tests.md
      - docs/orchestrator/cluster.md
      - docs/orchestrator/cluster-jobs.md
      - docs/orchestrator/writing-jobs.md
      - docs/orchestrator/scheduler.md
      - docs/orchestrator/containers.md
      - docs/orchestrator/simulator.md
      - docs/orchestrator/requirements.md
  - Your database:
      - docs/database/your-system.md
      - docs/database/crashes.md
      - docs/database/counter.md
      - docs/database/own-rule.md
      - docs/database/real-server.md
      - docs/database/hunt.md
      - docs/database/raft.md
      - docs/database/raft-scenarios.md
      - docs/database/raft-liveness.md
      - docs/database/clouds.md
      - docs/database/raft-libraries.md
      - docs/database/replicas.md
      - docs/database/extending.md
      - docs/database/sql.md
      - docs/database/other-languages.md
      - docs/database/logs.md
      - docs/database/jobs-workload.md
      - docs/database/power-loss.md
      - docs/database/crash-points.md
      - docs/database/upgrades.md
      - docs/database/node-logs.md
      - docs/database/hosts.md
      - docs/database/compose-files.md
      - docs/database/ssh.md
      - docs/database/running-systems.md
      - docs/database/by-hand.md
  - Your application:
      - docs/application/no-test-code.md
      - docs/application/explore-compose.md
      - docs/application/first-run.md
      - docs/application/triage.md
      - docs/application/baselines.md
      - docs/application/production.md
      - docs/application/ci.md
      - docs/application/applications.md
      - docs/application/races.md
      - docs/application/scripted-tests.md
      - docs/application/disk-calls.md
      - docs/application/tls.md
  - Histories:
      - docs/histories/your-history.md
  - Troubleshooting:
      - docs/troubleshooting/vacuous.md
      - docs/troubleshooting/unknown.md
      - docs/troubleshooting/start-fails.md
      - docs/troubleshooting/no-repeat.md
      - docs/troubleshooting/debug-log.md
  - Reference:
      - docs/reference/reference.md
      - docs/reference/glossary.md
      - api.md
      - Databases and queues:
          - docs/reference/runs.md
          - docs/reference/system-class.md
          - docs/reference/default-tests.md
          - docs/reference/raft-messages.md
          - docs/reference/workloads.md
          - docs/reference/faults.md
          - docs/reference/network-faults.md
          - docs/reference/raft-rules.md
          - docs/reference/schedules.md
          - docs/reference/systems.md
      - Applications:
          - docs/reference/app-toml.md
          - docs/reference/explore.md
          - docs/reference/rules.md
          - docs/reference/recordings.md
          - docs/reference/stores.md
          - docs/reference/confinement.md
          - docs/reference/orders.md
          - docs/reference/roles.md
          - docs/reference/protocols.md
      - Histories:
          - docs/reference/judging.md
          - docs/reference/history-files.md
      - The orchestrator:
          - docs/reference/cluster-reference.md
          - docs/reference/event-log.md
      - CHANGELOG.md
  - Findings: docs/found/found.md
  - Benchmarks: docs/benchmarks/README.md
  - Internals:
      - docs/internals/searches.md
      - docs/internals/hunts.md
      - docs/internals/controls.md
      - ARCHITECTURE.md
      - CONTRIBUTING.md
exclude_docs: "!.env.example"
not_in_nav: |
  /benchmarks/**/*.md
  /docs/benchmarks/*.md
  /docs/found/*.md
