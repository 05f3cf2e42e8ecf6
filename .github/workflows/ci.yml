name: ci
on:
  push:
    branches: [main]
  pull_request:
permissions:
  contents: read
jobs:
  # The gate and each area, side by side.
  tests:
    name: ${{ matrix.tier }}
    strategy:
      fail-fast: false
      matrix:
        tier: [gate, orchestrator, checkers, harness, systems, raft, applications, containers, wheel]
    runs-on: ubuntu-24.04
    timeout-minutes: 40
    steps:
      - uses: actions/checkout@v6
      - uses: actions/setup-python@v6
        with:
          python-version: "3.11"
      - name: Let ordinary users make namespaces
        run: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
      # As root: it installs packages and tests network namespaces. It gets MinIO with the runner's conda.
      - run: sudo env "PATH=$PATH:$CONDA/condabin" bash .ci/run ${{ matrix.tier }}
      - if: failure()
        uses: actions/upload-artifact@v7
        with:
          name: runs-${{ matrix.tier }}
          path: reports/runs

  # The README's commands, as an ordinary user and with a newer Python.
  user:
    runs-on: ubuntu-latest
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v6
      - uses: actions/setup-python@v6
        with:
          python-version: "3.13"
      - run: make test nemesis
