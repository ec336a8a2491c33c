# The steps that build and test every change.

# With these options, `cargo test` takes the settings of the profile `checked`, so one build serves all checks. Under its own
# name, that profile would compile every library again in a folder of its own. The profile `test` shares the libraries of
# `dev`, and the link sends its finished programs to target/checked.
as_checked=(
    --locked --config 'profile.test.inherits="checked"' --config "build.rustc-workspace-wrapper='$PWD/.ci/compile'"
    --config "build.build-dir='$target'" --target-dir "$target/ci-checked"
)
mkdir -p "$target/checked" "$target/ci-checked"
ln -sfn ../checked "$target/ci-checked/debug"

# This builds the programs and the tests of both steps. It also builds empty tests for the targets with `test = false`, so
# that .ci/compile lints them.
build_all() { cargo test --workspace --lib --bins --test '*' --no-run "${as_checked[@]}" "$@"; }

step_build() { build_all; }

# Cargo repeats the warnings of Clippy and of the compiler, without compiling anything again.
step_clippy() { build_all --config 'build.warnings="deny"'; }

# This is the README's test command.
step_tests() { cargo test --workspace --no-fail-fast "${as_checked[@]}"; }

# The demo exits with 1 if a promise was broken.
step_demo() { "$target/checked/andante" demo --seconds 8 --json --report "$target/demo.html"; }

second_step() { cargo test --workspace --test system "${as_checked[@]}" "$@"; }

# These tests of the second step only compute. They never wait for real time, so they may run at idle priority.
offline_tests=(large_markets:: shocked_markets:: small_markets::)

step_offline_tests() { second_step --no-fail-fast -- "${offline_tests[@]}"; }
step_system_tests() { second_step --no-fail-fast -- --test-threads 4 "${offline_tests[@]/#/--skip=}"; }
step_simulation() { chaos/ci simulate; }
step_real_faults() { chaos/ci real; }
step_containers() { deploy/check-containers "$target/checked/andante"; }
step_packages() { deploy/check-packages "$target/checked/andante"; }
step_client_packages() { needs javac "the packages of the clients" deploy/package-clients "$target/package/clients"; }
