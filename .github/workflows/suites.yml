# Runs the long suites of scripts/test, each on a machine of its own, and an hour of mixed faults.
name: suites

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  list:
    runs-on: ubuntu-24.04
    outputs:
      suites: ${{ steps.list.outputs.suites }}
    steps:
      - uses: actions/checkout@v6
      - id: list
        run: |
          suites=$(scripts/test --suites)
          echo "suites=$(jq --raw-input . <<<"$suites" | jq --slurp --compact-output .)" >>"$GITHUB_OUTPUT"

  suite:
    needs: list
    strategy:
      fail-fast: false
      matrix:
        suite: ${{ fromJSON(needs.list.outputs.suites) }}
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    steps:
      - uses: actions/checkout@v6
        with:
          # Some suites build released commits.
          fetch-depth: 0
      - uses: ./.github/actions/languages
      - run: sudo install --directory --owner "$USER" /var/cache/abide
      - uses: actions/cache/restore@v5
        with:
          path: |
            ~/.cache/abide
            ~/.cargo/registry
            ~/.m2/repository
            /var/cache/abide
          key: ci-${{ runner.os }}-${{ hashFiles('Cargo.lock') }}-${{ github.sha }}
          restore-keys: ci-${{ runner.os }}-${{ hashFiles('Cargo.lock') }}-
      - if: matrix.suite == 'kubernetes'
        uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - name: Run the suite
        env:
          SUITE: ${{ matrix.suite }}
        run: |
          case $SUITE in
            # These create namespaces or mount disks. Git rejects a repository of another user unless it is marked as safe.
            faults | surroundings | runners | peer | python-sdk | fuzz | kubernetes)
              git config --global --add safe.directory '*'
              sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" scripts/test "$SUITE"
              ;;
            *) scripts/test "$SUITE" ;;
          esac

  kill-drill:
    strategy:
      fail-fast: false
      matrix:
        nodes: [3, 5]
    runs-on: ubuntu-24.04
    timeout-minutes: 150
    steps:
      - uses: actions/checkout@v6
      - uses: ./.github/actions/languages
      - name: Mix faults for an hour
        env:
          NODES: ${{ matrix.nodes }}
        run: >-
          sudo --preserve-env env "PATH=$PATH" "HOME=$HOME"
          scripts/kill-drill --minutes 60 --nodes "$NODES" --seed "$GITHUB_RUN_NUMBER"
