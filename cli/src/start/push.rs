//! The flags of `start` for push subscriptions.

use clap::Args;
use pilgrimage::config::NodeOptions;

// No doc comment: clap would show it as the description of `start`.
#[derive(Debug, Args)]
#[command(next_help_heading = "Push subscriptions")]
pub(super) struct PushArgs {
    /// Address ranges that deliveries may reach besides public addresses, such as 10.0.0.0/8; comma-separated.
    #[arg(
        long,
        value_name = "RANGE",
        value_delimiter = ',',
        env = "PILGRIMAGE_PUSH_ALLOW",
        hide_env_values = true
    )]
    push_allow: Option<Vec<String>>,
}

impl PushArgs {
    pub(super) fn apply(&self, options: &mut NodeOptions) {
        options.push_allow = self.push_allow.clone();
    }
}
