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

/// Activates the seeded bug with this id in a node's process.
///
/// # Errors
/// A program with seeded bugs got no valid id, so it may have been started by mistake. Or a program without them got an
/// id, so a test would wrongly believe that the bug is active.
pub fn choose_for_node(id: Option<&str>) -> Result<(), String> {
    #[cfg(andante_mutants)]
    {
        let id =
            id.ok_or("this program was built with deliberate bugs to check the tests, so it refuses to run a node")?;
        choose(id).map_err(|error| error.to_string())
    }
    #[cfg(not(andante_mutants))]
    match id {
        Some(id) => Err(format!("ANDANTE_MUTANT is {id:?}, but this program was built without ANDANTE_MUTANTS=1")),
        None => Ok(()),
    }
}

#[cfg(all(test, not(andante_mutants)))]
#[test]
fn a_program_without_seeded_bugs_refuses_to_run_with_one() {
    assert_eq!(choose_for_node(None), Ok(()));
    assert!(choose_for_node(Some("NoRelay")).is_err());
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
