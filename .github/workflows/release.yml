# Builds the package, the image and the chart of a tag, and attaches them to a draft release.
# It publishes nothing: see docs/internals/releasing.md.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  version:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v7
      - name: Check the tag against the package and the changelog
        run: |
          test "$GITHUB_REF_NAME" = "v$(jq --raw-output .version package.json)"
          grep --extended-regexp "^## ${GITHUB_REF_NAME#v} - [0-9]{4}-[0-9]{2}-[0-9]{2}$" CHANGELOG.md

  test:
    needs: version
    uses: ./.github/workflows/nightly.yml

  build:
    needs: test
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write
    defaults:
      run:
        # With pipefail.
        shell: bash
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - name: Package
        run: |
          mkdir "$RUNNER_TEMP/release"
          npm ci
          npm pkg delete scripts.prepare
          npm pack --pack-destination "$RUNNER_TEMP/release"
      - name: Image
        run: |
          version=${GITHUB_REF_NAME#v}
          docker build --tag "kvorum:$version" .
          docker run --rm "kvorum:$version" --version | grep --fixed-strings "$version"
          docker save "kvorum:$version" | gzip >"$RUNNER_TEMP/release/kvorum-image-$version.tar.gz"
      - name: Chart
        # Helm gives its archive the same name as npm does.
        run: |
          version=${GITHUB_REF_NAME#v}
          helm package deploy/helm/kvorum --destination "$RUNNER_TEMP"
          mv "$RUNNER_TEMP/kvorum-$version.tgz" "$RUNNER_TEMP/release/kvorum-chart-$version.tgz"
      - name: Draft
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          (cd "$RUNNER_TEMP/release" && sha256sum kvorum-* >SHA256SUMS)
          awk '/^## / { section++; next } section == 1' CHANGELOG.md >"$RUNNER_TEMP/notes.md"
          gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes-file "$RUNNER_TEMP/notes.md" "$RUNNER_TEMP"/release/*
