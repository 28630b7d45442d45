# anchor.pyz bundles its dependencies, so users get their security fixes only from a new build.
# If a job fails, run `.build/lock --upgrade`, and decide whether the fix needs a release.
name: Advisories

on:
  schedule:
    - cron: "17 5 * * 1"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  pypi:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    strategy:
      fail-fast: false
      matrix:
        lock: [runtime, tools, conda] # what the file contains, and what builds it
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: pipx run pip-audit==2.10.1 --strict --disable-pip -r .build/${{ matrix.lock }}.txt

  # pip-audit does not cover conda-forge, so this job reports every new version for review.
  conda-forge:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Look for a newer Python or OpenSSL for the standalone file
        shell: bash
        run: |
          versions() { grep -oE 'linux-\w+/(python|openssl)-[0-9.]+' .build/cpython.sha256; }
          pinned=$(versions)
          python3 .build/cpython.py
          diff <(echo "$pinned") <(versions)
