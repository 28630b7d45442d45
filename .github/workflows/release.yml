name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6 # for the plain file
        with:
          python-version-file: .python-version
      - name: Check that the tag names the version
        run: |
          version=$(python3 -c 'from anchor.settings import VERSION; print(VERSION)')
          if [ "$GITHUB_REF_NAME" != "v$version" ]; then
            echo "The tag is $GITHUB_REF_NAME, but anchor/settings.py has $version." >&2
            exit 1
          fi
      - name: Build the plain and the standalone files
        run: |
          mkdir dist
          python3 build_zipapp.py --arch all --output dist/anchor.pyz
          for arch in x86_64 aarch64; do
            python3 build_zipapp.py --standalone --arch "$arch" \
              --output "dist/anchor-standalone-$arch.pyz"
          done
      - name: Test the files that run on x86-64
        run: |
          python3 -m tests.support.packaging.smoke dist/anchor.pyz
          python3 -m tests.support.packaging.smoke dist/anchor-standalone-x86_64.pyz
      - name: Write the checksums
        working-directory: dist
        run: sha256sum -- *.pyz > SHA256SUMS
      - uses: actions/upload-artifact@v4
        with:
          name: dist
          path: dist
          if-no-files-found: error

  # Only this job may write to the repository, and it runs none of the build's dependencies.
  draft:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v5
        with:
          name: dist
      - name: Create a draft of the release
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          notes=$GITHUB_SERVER_URL/$GH_REPO/blob/$GITHUB_REF_NAME/anchor/manual/releases.md
          gh release create "$GITHUB_REF_NAME" --draft --verify-tag \
            --title "anchor ${GITHUB_REF_NAME#v}" \
            --notes "Read [the release notes]($notes) before you upgrade." ./*.pyz SHA256SUMS
