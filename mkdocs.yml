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
  - Start:
      - README.md
      - docs/alternatives.md
  - Applications:
      - docs/no-test-code.md
      - docs/app-toml.md
      - docs/rules.md
      - docs/applications.md
      - docs/scripted-tests.md
      - docs/explore.md
      - docs/races.md
      - docs/protocols.md
      - docs/tls.md
      - docs/disk-calls.md
  - Databases:
      - docs/your-system.md
      - docs/hunt.md
      - docs/system-class.md
      - docs/node-logs.md
      - docs/upgrades.md
      - docs/roles.md
      - docs/systems.md
      - docs/hosts.md
      - docs/ssh.md
      - docs/compose-files.md
      - docs/running-systems.md
      - docs/ci.md
      - docs/dev-container.md
  - Runs:
      - docs/runs.md
      - docs/workloads.md
      - docs/logs.md
      - docs/faults.md
      - docs/power-loss.md
      - docs/crash-points.md
      - docs/extending.md
      - docs/judging.md
      - docs/history-files.md
  - Orchestrator:
      - docs/orchestrator.md
      - docs/simulator.md
      - docs/containers.md
      - docs/event-log.md
  - Look up:
      - docs/reference.md
      - api.md
      - docs/found.md
      - docs/benchmarks/README.md
      - CHANGELOG.md
      - ARCHITECTURE.md
      - CONTRIBUTING.md
exclude_docs: "!.env.example"
not_in_nav: |
  /docs/benchmarks/*.md
  /docs/found/*.md
