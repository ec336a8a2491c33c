//! Running programs, and finding the repository's files.

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

use andante_testkit::cluster::Cluster;

/// The program that was just built.
pub(crate) const ANDANTE: &str = env!("CARGO_BIN_EXE_andante");
/// The secret that commands get for a storage service.
pub(crate) const SECRET: &str = "a-secret-that-nobody-sees";

/// A process that ends with its test.
pub(crate) struct Killed(pub(crate) Child);

impl Drop for Killed {
    fn drop(&mut self) {
        // Both fail when it has ended already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// A client command, with credentials for storage.
pub(crate) fn andante(cluster: &Cluster, args: &[&str]) -> Command {
    let mut command = Command::new(ANDANTE);
    command.args(args).env("ANDANTE_ADDR", cluster.members[0].grpc.to_string()).stdin(Stdio::null());
    command.env("AWS_ACCESS_KEY_ID", "key").env("AWS_SECRET_ACCESS_KEY", SECRET).env_remove("AWS_ENDPOINT_URL_S3");
    command.env("GOOGLE_BEARER_TOKEN", SECRET).env_remove("GOOGLE_APPLICATION_CREDENTIALS");
    // If the credentials were ever ignored, the library would ask these closed ports instead of a cloud's metadata
    // service.
    command.env("AWS_METADATA_ENDPOINT", "http://127.0.0.1:1");
    command.envs(["GCE_METADATA_HOST", "GCE_METADATA_IP"].map(|name| (name, "127.0.0.1:1")));
    command
}

/// Runs a command and returns what it printed.
///
/// # Errors
/// The command could not be run, or it failed. The error contains its output.
pub(crate) fn succeed(command: &mut Command) -> Result<String, String> {
    let output = command.output().map_err(|e| format!("{command:?}: {e}"))?;
    let said = String::from_utf8_lossy(&output.stdout).trim().to_owned();
    if output.status.success() {
        return Ok(said);
    }
    Err(format!("{command:?}: {said}\n{}", String::from_utf8_lossy(&output.stderr)))
}

/// A file or folder of the repository.
pub(crate) fn repository(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(path)
}

/// The files in a folder, sorted by name.
pub(crate) fn files(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).unwrap_or_else(|e| panic!("{}: {e}", folder.display()));
    let paths = entries.map(|entry| entry.expect("an entry").path());
    let mut files: Vec<PathBuf> = paths.filter(|path| path.is_file()).collect();
    files.sort();
    files
}
