# The steps that build and test every change.

# This builds what the README's first command runs.
step_build() { cargo build --locked; }
step_build_tests() { cargo test --locked --workspace --no-run; }

# This is the README's test command.
step_tests() { cargo test --workspace --no-fail-fast; }

# The demo exits with 1 if a promise was broken.
step_demo() { "$target/debug/andante" demo --seconds 8 --json --report "$target/demo.html"; }

# Runs the second step of the tests with the settings of the profile `checked`. Under its own name, that profile would
# compile every library again in a folder of its own. The profile `test` shares the libraries of `dev`, and the link sends
# its finished programs to target/checked.
second_step() {
    mkdir -p "$target/checked" "$target/ci-checked"
    ln -sfn ../checked "$target/ci-checked/debug"
    cargo test --locked --workspace --test system --config 'profile.test.inherits="checked"' \
        --config "build.build-dir='$target'" --target-dir "$target/ci-checked" "$@"
}

# With one job for each core, the simulator would start last and then compile alone for minutes.
step_build_checked() { second_step --no-run --jobs "$(($(nproc) + 2))"; }
step_system_tests() { second_step --no-fail-fast -- --test-threads 4; }
step_simulation() { chaos/ci simulate; }
step_real_faults() { chaos/ci real; }
step_containers() { deploy/check-containers "$target/checked/andante"; }
step_packages() {
    deploy/check-packages "$target/checked/andante"
    needs javac "the packages of the clients" deploy/package-clients "$target/package/clients"
}
