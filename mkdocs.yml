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
  name: mkdocs
  color_mode: auto
  highlightjs: false # it would be loaded from another site
markdown_extensions:
  - toc:
      permalink: true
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
      - docs/your-history.md
  - How-to:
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
      - docs/node-logs.md
      - docs/dev-container.md
  - Explanations:
      - docs/verdicts.md
      - docs/searches.md
      - docs/rules.md
      - docs/stores.md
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
          - docs/logs.md
          - docs/faults.md
          - docs/systems.md
      - Histories:
          - docs/judging.md
          - docs/history-files.md
      - The orchestrator:
          - docs/orchestrator.md
          - docs/simulator.md
          - docs/containers.md
          - docs/event-log.md
      - CHANGELOG.md
      - ARCHITECTURE.md
      - CONTRIBUTING.md
exclude_docs: "!.env.example"
not_in_nav: |
  /docs/benchmarks/*.md
  /docs/found/*.md
