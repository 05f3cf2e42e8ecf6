name: nightly
on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  # The tests marked `long`, with current servers before the distribution's.
  long:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v6
      - uses: actions/setup-python@v6
        with:
          python-version: "3.13"
      - name: Let ordinary users make namespaces
        run: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
      - name: Install current servers
        run: >
          sudo "$CONDA/bin/conda" create -y -p /opt/servers --override-channels -c conda-forge
          etcd minio-server mongodb nats-server postgresql redis-server
      - run: sudo -H env "PATH=/opt/servers/bin:$PATH:$CONDA/condabin" bash .ci/run long

  lowest:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v6
      - run: sudo env "PATH=$PATH:$CONDA/condabin" bash .ci/run lowest
