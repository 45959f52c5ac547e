name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  test:
    runs-on: ubuntu-latest
    timeout-minutes: 300
    container:
      image: debian:bookworm
      # Some tests mount file systems and start systemd in a container of their own.
      options: --init --privileged
    steps:
      - name: Install Python and Git
        run: |
          apt-get update -q
          apt-get install -q -y --no-install-recommends \
            bzip2 ca-certificates curl gcc git libc6-dev procps python3 python3-dev python3-venv
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: .ci/install
      - run: scripts/nightly
        env:
          TESTS_REQUIRE_PROGRAMS: "1" # a test without its program fails instead of being skipped
