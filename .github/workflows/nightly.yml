name: Slow tests
on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
permissions:
  contents: read

jobs:
  test:
    name: ${{ matrix.part }}
    runs-on: ubuntu-24.04
    timeout-minutes: 150
    strategy:
      fail-fast: false
      matrix:
        # The part `kubernetes` needs cgroup v1, which hosted runners lack.
        part: [interfaces, pager, alerts, repairs, runs, deployments, sites, upgrades, life, rest]
    steps:
      - uses: actions/checkout@v4
        with:
          # The upgrade tests build earlier releases.
          fetch-depth: 0
      - uses: ./.github/actions/toolchain
      # Containers and namespaces need root.
      - run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" ./dev test --part ${{ matrix.part }}
