//! `andante access`.

mod replace_ca;

use std::{
    ffi::OsStr,
    io::{self, IsTerminal as _},
    process::ExitCode,
};

use andante_api::v1::{self, Role};
use andante_base::access::Roles;
use andante_client::Authority;
use andante_ui_shared::{
    connect::Common,
    failure::{Failure, REFUSED},
    json, look,
    output::Output,
    time,
};
use clap::{
    Subcommand, ValueEnum as _,
    builder::{EnumValueParser, PossibleValue, TypedValueParser},
};
use serde::Serialize;

/// Manage access tokens, join tokens, the certificate authority and signing keys.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  andante access token create radio --role score,outcome
  andante access join-token")]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Create, list and revoke the access tokens of clients.
    #[command(after_help = "Examples:
  andante access token create radio --role score,outcome
  andante access token list")]
    Token(Tokens),
    /// Create a join token, which a new node needs to join the cluster.
    ///
    /// Save the token in a file, and start the new node with --join and --join-token-file.
    #[command(after_help = "Examples:
  andante access join-token
  andante access join-token --ttl 30m")]
    JoinToken(JoinToken),
    /// Print the certificate of the cluster's certificate authority, which clients pass as --ca.
    ///
    /// If you do not have the certificate yet, the command asks you to check its fingerprint. Each node logs the
    /// correct fingerprint when it starts. While the authority is being replaced, a node that you already trust gives
    /// you the certificates of both.
    #[command(after_help = "Examples:
  andante access ca --addr node-1.example:7400")]
    Ca(Ca),
    /// Replace the cluster's certificate authority while the cluster keeps serving.
    ///
    /// Run the step `start`, and give every client the certificates that `andante access ca` then prints. Afterwards
    /// run `switch` and `finish`. Each step waits for all nodes, and is safe to repeat.
    #[command(after_help = "Examples:
  andante access replace-ca start
  andante access replace-ca switch
  andante access replace-ca finish")]
    ReplaceCa(replace_ca::Args),
    /// Replace the key that signs placement tokens. Tokens that were already issued stay valid, unless you add
    /// --drop-old.
    #[command(after_help = "Examples:
  andante access rotate-keys
  andante access rotate-keys --drop-old")]
    RotateKeys(RotateKeys),
}

#[derive(Debug, clap::Args)]
struct Tokens {
    #[command(subcommand)]
    command: TokenCommand,
}

#[derive(Debug, Subcommand)]
enum TokenCommand {
    /// Create an access token and print it. It cannot be shown again.
    #[command(after_help = "Examples:
  andante access token create radio --role score,outcome --ttl 90d
  andante access token create analyst --role reader --all-owners
  andante access token create admin --role operator")]
    Create(Create),
    /// List all access tokens, without their secrets.
    #[command(after_help = "Examples:
  andante access token list")]
    List(List),
    /// Revoke an access token, so that nodes no longer accept it.
    #[command(after_help = "Examples:
  andante access token revoke 5f3a9c0e7b214d68")]
    Revoke(Revoke),
}

#[derive(Debug, clap::Args)]
struct Create {
    /// A name that says who uses the token. It may have up to 40 lower case letters, digits, `-`, `_` and `.`.
    /// Required.
    name: String,
    /// What the token allows. Separate several roles with commas, or repeat the option. Required.
    #[arg(long = "role", value_parser = RoleParser, required = true, value_delimiter = ',')]
    roles: Vec<Role>,
    /// How long the token is valid, such as 12h or 90d. The minimum is 1m. By default it is valid until you revoke it.
    #[arg(long, value_name = "TIME", value_parser = time::life)]
    ttl: Option<u64>,
    /// Limit the token to the campaigns of this owner. Repeat the option for several owners. The roles can then only be
    /// campaign and reader.
    #[arg(long = "owner", value_name = "OWNER", value_parser = andante_ui_shared::typed::filter)]
    owners: Vec<String>,
    /// Let the token cover the campaigns of all owners. The roles campaign and reader need this option or --owner.
    #[arg(long, conflicts_with = "owners")]
    all_owners: bool,
    #[command(flatten)]
    common: Common,
}

#[derive(Debug, clap::Args)]
struct List {
    #[command(flatten)]
    common: Common,
}

#[derive(Debug, clap::Args)]
struct Revoke {
    /// The token's id, as `andante access token list` shows it. Required.
    id: String,
    #[command(flatten)]
    common: Common,
}

#[derive(Debug, clap::Args)]
struct JoinToken {
    /// How long the token is valid, from 1m to 7d.
    #[arg(long, value_name = "TIME", value_parser = time::life, default_value = "1d")]
    ttl: u64,
    #[command(flatten)]
    common: Common,
}

#[derive(Debug, clap::Args)]
struct Ca {
    /// The fingerprint that the certificate must have. Without this option the command asks you to confirm the
    /// fingerprint.
    #[arg(long, value_name = "SHA256:...")]
    fingerprint: Option<String>,
    #[command(flatten)]
    common: Common,
}

#[derive(Debug, clap::Args)]
struct RotateKeys {
    /// Drop all earlier keys at once, because one has leaked. No token or quote that was issued before can be used any
    /// more, so those plays can neither bill nor be reversed.
    #[arg(long)]
    drop_old: bool,
    /// Do not ask before dropping the keys. Without a terminal, --drop-old needs this option.
    #[arg(long, short, requires = "drop_old")]
    yes: bool,
    #[command(flatten)]
    common: Common,
}

impl Args {
    fn common(&self) -> &Common {
        match &self.command {
            Command::Token(Tokens { command: TokenCommand::Create(args) }) => &args.common,
            Command::Token(Tokens { command: TokenCommand::List(args) }) => &args.common,
            Command::Token(Tokens { command: TokenCommand::Revoke(args) }) => &args.common,
            Command::JoinToken(args) => &args.common,
            Command::Ca(args) => &args.common,
            Command::ReplaceCa(args) => &args.common,
            Command::RotateKeys(args) => &args.common,
        }
    }

    pub(crate) fn json(&self) -> bool {
        self.common().json
    }
}

/// Reads a role, with spaces around it or not.
#[derive(Debug, Clone)]
struct RoleParser;

impl TypedValueParser for RoleParser {
    type Value = Role;

    fn parse_ref(&self, command: &clap::Command, arg: Option<&clap::Arg>, value: &OsStr) -> Result<Role, clap::Error> {
        let value = value.to_string_lossy();
        EnumValueParser::<Role>::new().parse_ref(command, arg, OsStr::new(value.trim()))
    }

    fn possible_values(&self) -> Option<Box<dyn Iterator<Item = PossibleValue> + '_>> {
        Some(Box::new(Role::value_variants().iter().filter_map(Role::to_possible_value)))
    }
}

pub(crate) async fn run(args: Args) -> anyhow::Result<ExitCode> {
    let output = Output::new(args.json());
    let common = args.common().clone();
    match args.command {
        Command::Token(Tokens { command: TokenCommand::Create(create) }) => {
            let Create { name, roles, ttl, owners, all_owners, .. } = create;
            let roles: Vec<i32> = roles.into_iter().map(Role::into).collect();
            if owners.is_empty() && !all_owners && Roles::from_record(&roles).needs_owners() {
                let choice = "say whose campaigns the token covers, with --owner OWNER or --all-owners";
                return Err(Failure::usage(choice).into());
            }
            let request = v1::CreateTokenRequest { name, roles, ttl_ms: ttl.unwrap_or(0), owners, all_owners };
            let created = common.client()?.create_token(request).await?;
            output.make_private();
            // The secret alone, so that a script can store it.
            output.result(&created, |created| created.token.clone())?;
            output.note(format_args!("store this token now, because it cannot be shown again"));
            created.warnings.iter().for_each(|warning| output.note(format_args!("warning: {warning}")));
        }
        Command::Token(Tokens { command: TokenCommand::List(_) }) => {
            let listed = common.client()?.list_tokens(v1::ListTokensRequest {}).await?;
            output.result(&listed, table)?;
        }
        Command::Token(Tokens { command: TokenCommand::Revoke(Revoke { id, .. }) }) => {
            let request = v1::RevokeTokenRequest { id };
            let done = common.client()?.revoke_token(request).await?;
            output.result(&done, |done| {
                let name = done.access_token.as_ref().map_or("", |token| token.name.as_str());
                format!("revoked the access token \"{name}\"")
            })?;
        }
        Command::JoinToken(JoinToken { ttl, .. }) => {
            let request = v1::CreateJoinTokenRequest { ttl_ms: ttl };
            let made = common.client()?.create_join_token(request).await?;
            output.make_private();
            output.result(&made, |made| made.join_token.clone())?;
            output.note(format_args!("the join token is valid until {}", time::show(made.expires_ms)));
        }
        Command::Ca(Ca { fingerprint, .. }) => {
            let shown = authority(&common, fingerprint.as_deref(), output).await?;
            output.result(&shown, |shown| shown.certificate_pem.trim_end().to_owned())?;
        }
        Command::ReplaceCa(args) => replace_ca::run(args, output).await?,
        Command::RotateKeys(args) => rotate_keys(args, output).await?,
    }
    Ok(ExitCode::SUCCESS)
}

async fn rotate_keys(RotateKeys { drop_old, yes, common }: RotateKeys, output: Output) -> anyhow::Result<()> {
    const LOSS: &str = "Dropping the keys makes all placement tokens and quotes that were issued so far invalid. Plays \
                        that have not been reported yet will never bill, also late ones, and earlier billings can no \
                        longer be reversed.";
    let client = common.client()?;
    if drop_old && !yes {
        output.approve(LOSS, "Drop the keys now?").await?;
    }
    let rotation = client.rotate_token_keys(v1::RotateTokenKeysRequest { drop_old }).await?;
    output.result(&rotation, |v1::RotateTokenKeysResponse { current, next, mints_from_ms, dropped }| {
        if dropped.is_empty() {
            let from = time::show(*mints_from_ms);
            return format!("key {next} will sign placement tokens from {from}. Key {current} signs them until then");
        }
        let keys = look::counted(dropped.len() as u64, "earlier key");
        format!("dropped {keys}. Only tokens that key {} signs from now on are valid", current.max(next))
    })
}

/// The answer to `andante access ca`.
#[derive(Debug, Serialize)]
struct ShownAuthority {
    certificate_pem: String,
    fingerprint: String,
}

/// Fetches the cluster's certificate authority. It is accepted if it has the expected fingerprint, comes from a node
/// that is already trusted, or the user confirms it.
async fn authority(common: &Common, expected: Option<&str>, output: Output) -> anyhow::Result<ShownAuthority> {
    let presented = common.presented_authority().await?;
    let is_trusted = presented.is_none();
    let (mut certificate_pem, authority) = match presented {
        Some(authority) => (authority.pem(), authority),
        None => {
            let told = common.client()?.get_authority(v1::GetAuthorityRequest {}).await?;
            let signer = Authority::from_pem(told.certificate_pem.as_bytes())?;
            (told.certificate_pem, signer)
        }
    };
    let fingerprint = authority.fingerprint();
    match expected {
        // A fingerprint vouches for only one certificate.
        Some(expected) if authority.has_fingerprint(expected) => certificate_pem = authority.pem(),
        Some(expected) => {
            let text = format!(
                "--fingerprint is {expected}, but the certificate has the fingerprint {fingerprint}. Check that \
                 --addr names a node of your cluster"
            );
            return Err(Failure::new(REFUSED, text).into());
        }
        None if is_trusted => {}
        None if !output.is_json() && io::stdin().is_terminal() => {
            output.note("This certificate is not trusted yet. Each node logs the correct fingerprint when it starts.");
            output.note(format_args!("Does the log show {fingerprint}? (yes/no)"));
            let mut answer = String::new();
            io::stdin().read_line(&mut answer)?;
            if !["y", "yes"].contains(&answer.trim().to_lowercase().as_str()) {
                return Err(Failure::new(REFUSED, "you did not confirm the certificate's fingerprint").into());
            }
        }
        None => {
            let text = "this certificate is not trusted yet. Each node logs the correct fingerprint when it starts. \
                        If the log shows the same one, add --fingerprint";
            return Err(Failure::usage(format!("{text} {fingerprint}")).into());
        }
    }
    Ok(ShownAuthority { certificate_pem, fingerprint })
}

fn table(listed: &v1::ListTokensResponse) -> String {
    let mut table = look::table(["id", "name", "roles", "owners", "created", "expires"]);
    for token in &listed.access_tokens {
        let expires = if token.expires_ms == 0 { "never".to_owned() } else { time::show(token.expires_ms) };
        let roles = token.roles().map(json::name).collect::<Vec<_>>().join(", ");
        let owners =
            if token.owners.is_empty() { "all".into() } else { look::in_line(&token.owners.join(", ")).into_owned() };
        table.add_row([token.id.clone(), token.name.clone(), roles, owners, time::show(token.created_ms), expires]);
    }
    table.to_string()
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;

    #[derive(Debug, clap::Parser)]
    struct Access {
        #[command(flatten)]
        args: Args,
    }

    fn parse(args: &[&str]) -> Result<Args, clap::Error> {
        Access::try_parse_from(std::iter::once("access").chain(args.iter().copied())).map(|access| access.args)
    }

    #[test]
    fn a_token_needs_a_role() {
        assert!(parse(&["token", "create", "radio"]).is_err());
        let unknown = parse(&["token", "create", "radio", "--role", "scores"]).unwrap_err().to_string();
        assert!(unknown.contains("scores") && unknown.contains("operator"), "{unknown}");
        assert!(parse(&["token", "create", "radio", "--role", "score", "--ttl", "0d"]).is_err());
        let args =
            parse(&["token", "create", "radio", "--role", "score, outcome", "--role", "campaign", "--ttl", "90d"]);
        match args.unwrap().command {
            Command::Token(Tokens { command: TokenCommand::Create(create) }) => {
                assert_eq!(create.roles, [Role::Score, Role::Outcome, Role::Campaign]);
                assert_eq!(create.ttl, Some(90 * 24 * 3_600_000));
            }
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_list_shows_everything_but_the_secret() {
        let token = v1::AccessToken {
            id: "00000000000000ab".into(),
            name: "radio".into(),
            roles: vec![Role::Score.into(), Role::Outcome.into()],
            created_ms: 0,
            expires_ms: 0,
            owners: Vec::new(),
        };
        let text = table(&v1::ListTokensResponse { access_tokens: vec![token] });
        assert!(
            text.contains("00000000000000ab") && text.contains("score, outcome") && text.contains("never"),
            "{text}"
        );
    }
}
