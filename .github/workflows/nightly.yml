# CI always uses the seed 0, and leaves out the extended and the exclusive tests. This runs them all
# with a fresh seed. The summary of a failed run has the commands that repeat it.
name: Nightly

on:
  schedule:
    - cron: "43 1 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  all:
    runs-on: ubuntu-24.04
    timeout-minutes: 330
    container: # ci.yml gives the reasons
      image: debian:12
      options: --privileged --init
      volumes:
        - /dev:/dev
    defaults:
      run:
        shell: bash # with pipefail
    steps:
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
      - name: Install the packages for the tests
        run: |
          source .ci/unprivileged.sh
          install_packages
          chown -R root: . # git rejects a repository that another user owns
      - name: Run all tests with a fresh seed
        id: tests
        timeout-minutes: 300 # before the job's limit, so that the next step still runs
        run: python3 -m tests --all 2>&1 | tee "$RUNNER_TEMP/tests.log"
      - name: Print how to repeat the failure
        if: failure() && steps.tests.outcome == 'failure'
        run: |
          log=$RUNNER_TEMP/tests.log
          {
            echo "To repeat the failure, run this as root:"
            echo '```sh'
            echo "git checkout $GITHUB_SHA"
            # A run that has timed out names only its seed.
            sed -n 's/^tests: failed: //p' "$log" | grep . ||
              sed -n 's/^tests: \(TEST_SEED=[0-9]*\)$/\1 python3 -m tests --all/p' "$log"
            echo '```'
          } | tee -a "$GITHUB_STEP_SUMMARY"
