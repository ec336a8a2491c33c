//! Compares this program with the previous release on ordinary files and commands. `tests/data/corpus/README.md` describes
//! the cases, the recorded answers and the lists of corrected results.

mod cases;
mod commands;
mod comparison;
mod keys;
mod logs;
mod node;
mod records;
mod sheets;
