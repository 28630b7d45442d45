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
    timeout-minutes: 90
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
      - run: .ci/run
