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
  - docs/choose.md
  - Tutorials:
      - docs/explore-compose.md
      - docs/no-test-code.md
      - docs/applications.md
      - docs/races.md
      - docs/your-system.md
      - docs/jobs-workload.md
      - docs/your-history.md
      - docs/cluster.md
      - docs/cluster-jobs.md
  - How-to:
      - docs/triage.md
      - docs/first-run.md
      - docs/ci.md
      - docs/hunt.md
      - docs/scripted-tests.md
      - docs/extending.md
      - docs/compose-files.md
      - docs/hosts.md
      - docs/ssh.md
      - docs/running-systems.md
      - docs/tls.md
      - docs/upgrades.md
      - docs/disk-calls.md
      - docs/crash-points.md
      - docs/power-loss.md
      - docs/debug-log.md
      - docs/node-logs.md
      - docs/by-hand.md
      - docs/dev-container.md
  - Explanations:
      - docs/report.md
      - docs/verdicts.md
      - docs/searches.md
      - docs/rules.md
      - docs/network-faults.md
      - docs/recordings.md
      - docs/stores.md
      - docs/controls.md
      - docs/confinement.md
      - docs/alternatives.md
      - docs/found.md
      - docs/benchmarks/README.md
  - Reference:
      - docs/reference.md
      - api.md
      - Applications:
          - docs/app-toml.md
          - docs/explore.md
          - docs/orders.md
          - docs/roles.md
          - docs/protocols.md
      - Databases and queues:
          - docs/runs.md
          - docs/system-class.md
          - docs/workloads.md
          - docs/sql.md
          - docs/logs.md
          - docs/faults.md
          - docs/schedules.md
          - docs/systems.md
      - Histories:
          - docs/judging.md
          - docs/history-files.md
      - The orchestrator:
          - docs/orchestrator.md
          - docs/cluster-reference.md
          - docs/scheduler.md
          - docs/writing-jobs.md
          - docs/simulator.md
          - docs/containers.md
          - docs/requirements.md
          - docs/event-log.md
      - CHANGELOG.md
      - ARCHITECTURE.md
      - CONTRIBUTING.md
exclude_docs: "!.env.example"
not_in_nav: |
  /docs/benchmarks/*.md
  /docs/found/*.md
