//! The program's commands, as an operator runs them. Their files and their output are in the run's folder `disaster`.

use std::{
    fs::{self, File, OpenOptions},
    io::Write as _,
    path::{Path, PathBuf},
    process::Stdio,
    sync::Arc,
};

use andante_client::{ClientConfig, Deadlines, Reread};
use anyhow::{Context as _, ensure};
use tokio::{
    process::{Child, Command},
    time::timeout,
};

use crate::real::{setup::Setup, wait::WAIT_MAX};

/// The files and folders, relative to the commands' working directory.
const TARGET: &str = "backups";
const TOKEN: &str = "token";
const CA: &str = "ca.pem";
const PLAYS: &str = "plays";
const INGEST_STATE: &str = "ingest-state";
/// The exit code of `ingest` if it has read everything, and has rejected some rows.
const SOME_REJECTED: i32 = 8;

pub(super) struct Commands<'a> {
    setup: &'a Setup,
    dir: PathBuf,
    /// It has the credentials of the first cluster.
    config: ClientConfig,
}

impl<'a> Commands<'a> {
    pub(super) fn new(setup: &'a Setup, config: &ClientConfig) -> anyhow::Result<Self> {
        let dir = setup.out.join("disaster");
        fs::create_dir_all(dir.join(PLAYS))?;
        let commands = Self { setup, dir, config: config.clone() };
        commands.store_credentials(config)?;
        Ok(commands)
    }

    /// Replaces the files from which the commands and the ranker read their credentials.
    pub(super) fn store_credentials(&self, config: &ClientConfig) -> anyhow::Result<()> {
        fs::write(self.dir.join(TOKEN), config.token.as_ref().context("the cluster has no access token")?)?;
        fs::write(self.dir.join(CA), config.ca_pem.as_ref().context("the cluster has no authority")?)?;
        Ok(())
    }

    /// The configuration of a client that reads those files again when it needs to.
    pub(super) fn client_config(&self) -> ClientConfig {
        ClientConfig {
            reread_token: Some(reread(self.dir.join(TOKEN))),
            reread_ca: Some(reread(self.dir.join(CA))),
            deadlines: Deadlines::each(self.setup.deadline),
            ..self.config.clone()
        }
    }

    /// The file of the play log.
    pub(super) fn play_log(&self) -> PathBuf {
        self.dir.join(PLAYS).join("plays.jsonl")
    }

    fn open_log(&self, name: &str) -> std::io::Result<File> {
        OpenOptions::new().create(true).append(true).open(self.dir.join(name))
    }

    fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new(&self.setup.program);
        command.args(args).current_dir(&self.dir).stdin(Stdio::null()).kill_on_drop(true);
        command.env("ANDANTE_ADDR", self.config.addresses.join(","));
        command.env("ANDANTE_TOKEN_FILE", TOKEN).env("ANDANTE_CA", CA);
        command.env_remove("ANDANTE_TOKEN").env_remove("ANDANTE_PROGRAM");
        command
    }

    /// Runs a command to its end, and returns what it has printed.
    async fn run(&self, args: &[&str], exit_codes: &[i32]) -> anyhow::Result<String> {
        let line = format!("andante {}", args.join(" "));
        let ended = timeout(WAIT_MAX, self.command(args).output()).await;
        let output = ended.with_context(|| format!("`{line}` did not end"))??;
        let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
        let stderr = String::from_utf8_lossy(&output.stderr);
        writeln!(self.open_log("commands.log")?, "$ {line}\n{stdout}{stderr}")?;
        let is_expected = output.status.code().is_some_and(|code| exit_codes.contains(&code));
        ensure!(is_expected, "`{line}` ended with {}: {}", output.status, stderr.trim());
        Ok(stdout)
    }

    pub(super) fn start_backup_service(&self) -> anyhow::Result<Child> {
        let log = self.open_log("backup-run.log")?;
        Ok(self.command(&["backup", "run", TARGET]).stdout(log.try_clone()?).stderr(log).spawn()?)
    }

    pub(super) async fn verify(&self) -> anyhow::Result<()> {
        self.run(&["backup", "verify", TARGET], &[0]).await.map(drop)
    }

    /// Returns the last moment that the restore has.
    pub(super) async fn restore(&self) -> anyhow::Result<u64> {
        let printed = self.run(&["backup", "restore", TARGET, "--json"], &[0]).await?;
        let result: serde_json::Value = serde_json::from_str(&printed)?;
        result["complete_ms"].as_u64().context("the restore names no last moment")
    }

    pub(super) async fn resume(&self) -> anyhow::Result<()> {
        self.run(&["cluster", "resume"], &[0]).await.map(drop)
    }

    /// Bills the play log. Each run has the same arguments, and continues with the state of the previous one.
    pub(super) async fn ingest(&self) -> anyhow::Result<()> {
        self.run(&["ingest", PLAYS, "--state", INGEST_STATE, "--once"], &[0, SOME_REJECTED]).await.map(drop)
    }

    /// The number of rows that `ingest` has named as rejected.
    pub(super) fn rejected_rows(&self) -> anyhow::Result<u64> {
        let path = self.dir.join(INGEST_STATE).join("rejects.jsonl");
        if !path.exists() {
            return Ok(0);
        }
        Ok(fs::read_to_string(path)?.lines().count() as u64)
    }

    /// Cuts the newest file of the archive in half, as a power loss may.
    pub(super) fn tear_last_file(&self) -> anyhow::Result<()> {
        let is_archive = |name: &str| name.starts_with("archive-");
        let archive = last_entry(&self.dir.join(TARGET), is_archive).context("the target has no archive")?;
        let path = last_entry(&archive, |name| name.ends_with(".log")).context("the archive has no file")?;
        let file = OpenOptions::new().write(true).open(path)?;
        Ok(file.set_len(file.metadata()?.len() / 2)?)
    }
}

fn reread(path: PathBuf) -> Reread {
    Arc::new(move || fs::read_to_string(&path).ok())
}

/// The wanted entry of a folder whose name sorts last.
fn last_entry(dir: &Path, is_wanted: impl Fn(&str) -> bool) -> anyhow::Result<PathBuf> {
    let mut paths = Vec::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if is_wanted(&entry.file_name().to_string_lossy()) {
            paths.push(entry.path());
        }
    }
    paths.into_iter().max().with_context(|| format!("{} has no such entry", dir.display()))
}
