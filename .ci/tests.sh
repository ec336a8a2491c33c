# The steps that build and test every change.

# This builds what the README's first command runs.
step_build() { cargo build --locked; }
step_build_tests() { cargo test --locked --workspace --no-run; }

# This is the README's test command.
step_tests() { cargo test --workspace --no-fail-fast; }

# The demo exits with 1 if a promise was broken.
step_demo() { "$target/debug/andante" demo --seconds 8 --json --report "$target/demo.html"; }

# Most libraries have the same settings in both profiles, but Cargo keeps a folder for each profile and would compile them
# again. It checks each copy as it would check its own output.
reuse_libraries() {
    [ -d "$target/debug/deps" ] && [ ! -d "$target/checked" ] || return 0
    mkdir "$target/checked"
    (cd "$target/debug" && find deps build .fingerprint -mindepth 1 -maxdepth 1 ! -name '*andante*' \
        \( -type d -o -name '*.*' \) -exec cp -a --reflink=auto --parents -t ../checked {} +)
}

step_build_checked() {
    reuse_libraries
    cargo test --locked --workspace --profile checked --test system --no-run
}

step_system_tests() { cargo test --locked --workspace --profile checked --test system --no-fail-fast -- --test-threads 4; }
step_simulation() { chaos/ci simulate; }
step_real_faults() { chaos/ci real; }
step_containers() { deploy/check-containers "$target/checked/andante"; }
step_packages() {
    deploy/check-packages "$target/checked/andante"
    needs javac "the packages of the clients" deploy/package-clients "$target/package/clients"
}
