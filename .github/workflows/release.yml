name: Release
on:
  push:
    tags: ["v*"]
permissions:
  contents: read

jobs:
  build:
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    steps:
      - uses: actions/checkout@v4
      - uses: ./.github/actions/toolchain
      - run: ./dev release --image --chart
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.runner }}
          path: release/holdfast*
          if-no-files-found: error

  publish:
    needs: build
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    env:
      GH_TOKEN: ${{ github.token }}
      GH_REPO: ${{ github.repository }}
    steps:
      # One after the other, because both have the chart.
      - uses: actions/download-artifact@v4
        with:
          name: ubuntu-24.04-arm
      - uses: actions/download-artifact@v4
        with:
          name: ubuntu-24.04
      - run: sha256sum holdfast* >SHA256SUMS
      - run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes "See CHANGELOG.md." holdfast* SHA256SUMS
