//! Seeded bugs, to prove that the tests of the whole cluster would notice them.
//!
//! They exist only in builds with `ANDANTE_MUTANTS=1` in the environment. One build has all of them; one at a time can
//! be activated, for the whole process. The wrong line stands beside the right one:
//! `if mutant!(AckBeforeFlush) { wrong } else { right }`.

#[cfg(andante_mutants)]
mod seeded;

#[cfg(andante_mutants)]
pub use seeded::{Mutant, UnknownMutant, choose, hits, is_chosen};

/// Whether this program was built with seeded bugs: it must not run in production then.
pub const BUILT_IN: bool = cfg!(andante_mutants);

/// Activates the seeded bug with this id in a node's process. A program without seeded bugs ignores the id.
///
/// # Errors
/// The program has seeded bugs, and the id names none of them. Such a program must never run by mistake.
pub fn choose_for_node(id: Option<&str>) -> Result<(), String> {
    #[cfg(andante_mutants)]
    {
        let id =
            id.ok_or("this program was built with deliberate bugs to check the tests, so it refuses to run a node")?;
        choose(id).map_err(|error| error.to_string())
    }
    #[cfg(not(andante_mutants))]
    {
        let _ = id;
        Ok(())
    }
}

/// Whether a seeded bug is chosen: never, except in builds that have them.
#[cfg(not(andante_mutants))]
#[macro_export]
macro_rules! mutant {
    ($name:ident) => {
        false
    };
}

/// Whether a seeded bug is chosen.
#[cfg(andante_mutants)]
#[macro_export]
macro_rules! mutant {
    ($name:ident) => {
        $crate::mutants::is_chosen($crate::mutants::Mutant::$name)
    };
}
