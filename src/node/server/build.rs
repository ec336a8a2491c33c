//! Seeded bugs, for tests of tests. Asked for by the environment, only the crates that have them are built anew.

fn main() {
    println!("cargo:rerun-if-env-changed=ANDANTE_MUTANTS");
    if std::env::var_os("ANDANTE_MUTANTS").is_some_and(|value| value == "1") {
        println!("cargo:rustc-cfg=andante_mutants");
    }
}
