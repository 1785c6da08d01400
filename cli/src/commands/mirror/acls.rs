//! `mirror acls`: prints Kafka's ACLs as a definitions file.

use clap::Args;
use pilgrimage_mirror::{Sides, UserName};

use crate::failure::Failure;
use crate::output::{self, Output};

#[derive(Debug, Args)]
#[command(after_help = "\
The file lists the ACLs without an equivalent under x-not-exported. No node is needed.

Example:
  pilgrimage mirror acls --user 'ada=User:CN=ada,O=shop' > acls.yaml
  pilgrimage apply -f acls.yaml")]
pub(super) struct AclsArgs {
    /// The user here for one of Kafka's principals, such as an X.500 name; may be repeated.
    #[arg(long = "user", value_name = "NAME=PRINCIPAL")]
    users: Vec<UserName>,
}

/// Runs `mirror acls`.
pub(super) async fn run(args: AclsArgs, sides: &Sides, output: Output) -> Result<(), Failure> {
    let file = sides.export_acls(&args.users).await?;
    match output {
        Output::Table => output::line(&output::yaml(&file)?)?,
        other => other.one(&file, String::new)?,
    }
    match file.omitted_count() {
        0 => {}
        count => output::warn(&format!(
            "{count} of Kafka's ACLs could not be exported as they are; see x-not-exported in the file"
        )),
    }
    Ok(())
}
