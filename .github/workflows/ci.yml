name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  checks:
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    strategy:
      fail-fast: false
      matrix:
        part: [--default, --system 1/3, --system 2/3, --system 3/3]
    # The system tests unpack Debian's packages, and need root for namespaces, mounts and loop
    # devices. They also kill parent processes, so an init process must reap the orphans.
    container:
      image: debian:12
      options: --privileged --init
      volumes:
        - /dev:/dev
    steps:
      # Without Git, the checkout would have no history. .ci/run installs the other packages.
      - name: Install Git and the tools that the image omits
        run: |
          apt-get -q update
          apt-get -qy --no-install-recommends install \
            bzip2 ca-certificates git iproute2 netbase nftables procps xz-utils
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # tests/released runs earlier releases from the history
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: .ci/run ${{ matrix.part }}

  macos:
    runs-on: macos-15
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - name: Run both clients against a development cluster
        run: |
          python3 build_zipapp.py
          ./anchor.pyz --cluster 3 &
          python3 -m tests.platforms.smoke 127.0.0.1:8001
          kill $!
      - run: python3 -m tests --default tests/test_three_nodes.py tests/client

  windows:
    runs-on: windows-2025
    timeout-minutes: 20
    defaults:
      run:
        shell: bash
    steps:
      - run: git config --global core.autocrlf false # WSL builds from the same checkout
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.15" # only the client runs here
      - uses: Vampire/setup-wsl@v6
        with:
          distribution: Ubuntu-24.04
          additional-packages: python3-venv
      - run: python -m pip install ./.build/client pytest
      - name: Run both clients against a development cluster in WSL
        env:
          MSYS_NO_PATHCONV: "1"
        run: |
          wsl python3 build_zipapp.py --output /opt/anchor.pyz
          wsl --cd /opt ./anchor.pyz --cluster 3 &
          python tests/platforms/smoke.py 127.0.0.1:8001
          kill $!
      - name: Run pytest with the installed plugin
        run: |
          cp tests/platforms/test_readiness.py "$RUNNER_TEMP"
          cd "$RUNNER_TEMP"
          python -m pytest test_readiness.py
