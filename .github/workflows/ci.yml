# Runs the steps of .ci/run for each change, and all steps with the security advisories every night. For a tag, it also publishes
# the program, the Debian package and the clients. After an edit, check this file with actionlint.
name: CI

on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:
  schedule:
    - cron: "17 1 * * *"
  # A run that is started by hand does the same as the nightly one.
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

defaults:
  run:
    shell: bash

jobs:
  # The job `checked` has the steps that use the optimised build, and the job `dev` has the others. That job has time
  # to spare, so it runs the step `unoptimised` for every change.
  check:
    strategy:
      fail-fast: false
      matrix:
        build: [dev, checked]
    runs-on: ubuntu-24.04
    timeout-minutes: ${{ (github.event_name == 'push' || github.event_name == 'pull_request') && 150 || 350 }}
    env:
      # A skipped check fails the run, unless it needs the maintainers' folder ../shared.
      ANDANTE_STRICT: "1"
      TIER: ${{ (github.event_name == 'schedule' || github.event_name == 'workflow_dispatch') && 'full' || 'always' }}
      BUILD: ${{ matrix.build }}
    container:
      # The image pins the toolchain, and is the Debian release that .ci/run is written for.
      image: rust:1.100.1-bookworm
      # The tests create network namespaces, mount disk images on loop devices and trace processes. The simulation keeps
      # its files in /dev/shm, which the volume shares with the host. Without --init, killed processes stay as zombies.
      options: --privileged --init
      volumes:
        - /dev:/dev
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Install what .ci/run starts with
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          rustup component add clippy rustfmt
          apt-get update -q
          apt-get install -q -y --no-install-recommends bzip2 procps python3-pip python3-venv zstd
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      # .ci/run installs actionlint and kubectl with it.
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - uses: Swatinem/rust-cache@v2
        with:
          key: ${{ env.TIER }}-${{ matrix.build }}
          cache-on-failure: true
          save-if: ${{ github.ref == 'refs/heads/main' }}
      - name: Run the checks
        run: |
          mapfile -t steps < <(awk -v tier="$TIER" -v build="$BUILD" '
            /^#/ { next }
            $1 == "unoptimised" { $2 = "always" }
            ($2 == "always" || $2 == tier) && (/(^| )build( |$)/ ? "checked" : "dev") == build { print $1 }' .ci/steps)
          bash .ci/run "${steps[@]}"
      # The other checks compile the client against Debian's gRPC, which is older than the version in its POM.
      - name: Build the Java client with Maven
        if: matrix.build == 'dev'
        run: |
          apt-get install -q -y --no-install-recommends maven
          mvn --batch-mode --no-transfer-progress --file src/client/java/pom.xml package
      - name: Keep the logs and the plans of failed runs
        if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: failures-${{ matrix.build }}
          path: |
            chaos-failures/
            target/chaos-failures/
            target/chaos-real/
            target/ci-logs/
          if-no-files-found: ignore
          retention-days: 14

  advisories:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    container:
      image: rust:1.100.1-bookworm
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Check the dependencies against the published security advisories
        run: |
          cargo install --locked cargo-deny@0.20.2
          cargo deny --config .cargo/deny.toml --locked check advisories

  # A release is built without a cache, so that it depends only on the tagged sources.
  package:
    if: github.event_name == 'push' && github.ref_type == 'tag'
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    container:
      image: rust:1.100.1-bookworm
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Check that the tag names the version
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          version=$(cargo pkgid --locked | sed 's/.*[#@]//')
          if [ "$GITHUB_REF_NAME" != "v$version" ]; then
            echo "The tag is $GITHUB_REF_NAME, but Cargo.toml has the version $version."
            exit 1
          fi
      - name: Build the packages of the clients
        run: |
          source .ci/install.sh
          apt-get update -q
          apt-get install -q -y --no-install-recommends default-jdk-headless python3-venv "${java_packages[@]:?}"
          deploy/package-clients target/assets
      - name: Build the program and the Debian package
        run: |
          cargo build --locked --profile dist -p andante
          package=$(deploy/package target/dist/andante)
          cp "$package" target/assets/
          tar -czf "target/assets/andante-$GITHUB_REF_NAME-$(uname -m)-linux.tar.gz" LICENSE -C target/dist andante
          cd target/assets
          sha256sum andante* >SHA256SUMS
      - uses: actions/upload-artifact@v4
        with:
          name: assets
          path: target/assets/
          if-no-files-found: error

  # The image's static program differs from the one that the other checks of a tag run.
  image:
    if: github.event_name == 'push' && github.ref_type == 'tag'
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    container:
      image: rust:1.100.1-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Build the static program and run it with the deployment files
        run: |
          apt-get update -q
          apt-get install -q -y --no-install-recommends iproute2 python3-venv
          # This script also installs promtool, which the next one needs.
          deploy/check
          deploy/check-containers | tee containers.log
          if grep -q SKIPPED containers.log; then exit 1; fi

  # This is the only job that may write to the repository, and it runs none of the project's code.
  publish:
    needs: [check, image, package]
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v5
        with:
          name: assets
      - name: Attach the files to the tag's release
        env:
          GH_REPO: ${{ github.repository }}
          GH_TOKEN: ${{ github.token }}
        run: |
          if gh release view "$GITHUB_REF_NAME" >/dev/null 2>&1; then
            gh release upload "$GITHUB_REF_NAME" ./*
          else
            gh release create "$GITHUB_REF_NAME" --verify-tag --generate-notes ./*
          fi
