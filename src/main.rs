//! The `andante` binary.

use std::process::ExitCode;

/// A node allocates for each request on one thread and frees on another. That takes an eighth of its time with the
/// allocator of glibc.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    andante_cli::main(env!("SOURCE_COMMIT"))
}
