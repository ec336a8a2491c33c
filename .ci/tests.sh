# The steps that build and test every change.

# This builds what the README's first command runs.
step_build() { cargo build --locked; }
step_build_tests() { cargo test --locked --workspace --no-run; }

# This is the README's test command.
step_tests() { cargo test --workspace --no-fail-fast; }

# The demo exits with 1 if a promise was broken.
step_demo() { "$target/debug/andante" demo --seconds 8 --json --report "$target/demo.html"; }

# Runs a command of Cargo with the settings of the profile `checked`. Under its own name, that profile would compile every
# library again in a folder of its own. The profile `test` shares the libraries of `dev`, and the link sends its finished
# programs to target/checked.
cargo_checked() {
    mkdir -p "$target/checked" "$target/ci-checked"
    ln -sfn ../checked "$target/ci-checked/debug"
    cargo "$1" --locked --workspace --profile test --config 'profile.test.inherits="checked"' \
        --config "build.build-dir='$target'" --target-dir "$target/ci-checked" "${@:2}"
}

second_step() { cargo_checked test --test system "$@"; }

step_build_checked() { cargo_checked build --bin andante; }

# This also builds the simulator and its driver.
step_build_system() { second_step --no-run; }

# These tests of the second step only compute. They never wait for real time, so they may run at idle priority.
offline_tests=(large_markets:: shocked_markets:: small_markets::)

step_offline_tests() { second_step --no-fail-fast -- "${offline_tests[@]}"; }
step_system_tests() { second_step --no-fail-fast -- --test-threads 4 "${offline_tests[@]/#/--skip=}"; }
step_simulation() { chaos/ci simulate; }
step_real_faults() { chaos/ci real; }
step_containers() { deploy/check-containers "$target/checked/andante"; }
step_packages() { deploy/check-packages "$target/checked/andante"; }
step_client_packages() { needs javac "the packages of the clients" deploy/package-clients "$target/package/clients"; }
