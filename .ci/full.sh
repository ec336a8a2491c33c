# The steps that `full` adds. They repeat a check with more seeds, have time limits, or need another build.

# This repeats the demo and the first step of the tests, in the unoptimised build that the README's readers get.
step_unoptimised() {
    cargo run --locked -- demo --seconds 8 --json --report "$target/demo.html"
    cargo test --locked --workspace --no-fail-fast
}

step_all_seeds() {
    "$target/checked/andante-chaos" ci --out "$target/chaos-failures"
    "$target/checked/andante-chaos" gate --seeds 1..5
}

step_fresh_seeds() { "$target/checked/andante-chaos" fresh --count 20 --out "$target/chaos-failures"; }
step_fresh_properties() { PROPTEST_RNG_SEED=$SRANDOM cargo test --locked -p andante-campaign; }

# The mutants are seeded bugs in these crates and the ones below them. The changed setting gives this pass its own output
# of the build scripts, so that the tests' build stays valid.
step_clippy_mutants() {
    ANDANTE_MUTANTS=1 cargo clippy --locked --config profile.dev.build-override.strip=true \
        -p andante-node-tests -p andante-chaos --lib --bins --test nodes -- -D warnings
}

step_build_mutants() { chaos/build-mutants; }
step_mutants() { "$target/mutants/andante-chaos" mutants; }

step_book_mutants() {
    ANDANTE_MUTANTS=1 cargo test --locked --profile checked --config .cargo/mutants.toml -p andante-node-tests \
        --test nodes mutants::
}

step_build_release() { cargo build --locked --release -p andante; }

step_all_real_faults() {
    "$target/checked/andante-chaos" real --program "$target/release/andante" --out "$target/chaos-real" --seeds 1..7 --jobs 3
}

step_large_clusters() {
    local driver=$target/checked/andante-chaos out=$target/chaos-real/twelve plan released=()
    for plan in chaos/plans/large/*.json; do
        "$driver" sim --plan "$plan" --seeds 1..2 --out "$target/chaos-failures" --wall-limit-s 7200
    done
    local packed=../shared/released/andante-5432b03-$(uname -m).xz
    if [ -f "$packed" ]; then
        xz -dc "$packed" >"$target/andante-released" && chmod +x "$target/andante-released"
        released=(--upgrade-from "$target/andante-released")
    else
        echo "SKIPPED the upgrade of twelve nodes: $packed is missing"
    fi
    local play=("$driver" real --program "$target/release/andante" --nodes 12 --out "$out")
    "${play[@]}" --seeds 1..2 "${released[@]}" --faults zone --seconds 1
    "${play[@]}" --seeds 2..3
}

# These are the timed tests, the build without syncs, and the repetitions of other tests.
step_ignored_tests() {
    ANDANTE_PROGRAM=$target/release/andante second_step -- --ignored --test-threads 1
}

step_static_build() { deploy/check-containers; }
