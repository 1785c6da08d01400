//! The top-level help, which groups the commands by task. Clap alone prints them as one list.

use std::fmt::Write;

use clap::Command;
use clap::builder::StyledStr;

/// The groups in the order of the help, each with its everyday commands first.
const GROUPS: [(&str, &str); 4] = [
    (
        "Message commands",
        "publish consume trace get transaction topic schema source schedule",
    ),
    ("Consumer commands", "queue job subscription group"),
    (
        "Cluster commands",
        "start stop status cluster node apply diff export backup restore mirror autoscaler",
    ),
    (
        "Security commands",
        "login logout whoami passwd user api-key acl token tls keys",
    ),
];

/// The heading of the commands that no group names.
const OTHERS: &str = "Other commands";

/// Gives `command` a help that lists its subcommands in groups. It changes nothing about parsing.
pub(crate) fn grouped(command: Command) -> Command {
    let mut rest: Vec<Command> = command
        .get_subcommands()
        .filter(|it| !it.is_hide_set())
        .cloned()
        .collect();
    // Clap adds this one only when it parses.
    rest.push(Command::new("help").about("Print this message, or the help of a command"));

    let header = *command.get_styles().get_header();
    let mut lists = String::new();
    let mut add = |heading: &str, members: Vec<Command>| {
        let list = list(members);
        let _ = writeln!(lists, "{header}{heading}:{header:#}\n{}", list.ansi());
    };
    for (heading, names) in GROUPS {
        let members = names.split(' ').filter_map(|name| {
            let index = rest.iter().position(|it| it.get_name() == name)?;
            Some(rest.remove(index))
        });
        add(heading, members.collect());
    }
    add(OTHERS, rest);

    command.help_template(format!(
        "{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n{lists}{header}Options:{header:#}\n{{options}}{{after-help}}"
    ))
}

/// The names and summaries, which clap aligns and wraps to the terminal.
fn list(members: Vec<Command>) -> StyledStr {
    let ordered = members.into_iter().enumerate();
    Command::new("pilgrimage")
        .max_term_width(crate::HELP_WIDTH)
        .disable_help_subcommand(true)
        .help_template("{subcommands}")
        .subcommands(ordered.map(|(index, it)| it.display_order(index)))
        .render_help()
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::Cli;

    /// The headings of the commands in the help, each with the names below it.
    fn sections() -> Vec<(String, Vec<String>)> {
        let help = grouped(Cli::command()).render_long_help().to_string();
        let (commands, _) = help.split_once("\nOptions:\n").unwrap();
        let mut sections: Vec<(String, Vec<String>)> = Vec::new();
        for line in commands.lines() {
            if let Some(heading) = line.strip_suffix(':').filter(|it| !it.starts_with(' ')) {
                sections.push((heading.to_owned(), Vec::new()));
            } else if let Some(row) = line.strip_prefix("  ").filter(|it| !it.starts_with(' ')) {
                let name = row.split(' ').next().unwrap();
                sections.last_mut().unwrap().1.push(name.to_owned());
            }
        }
        sections
    }

    #[test]
    fn the_help_lists_every_command_once() {
        let mut command = Cli::command();
        command.build();
        let mut all: Vec<&str> = command.get_subcommands().map(Command::get_name).collect();
        let mut listed: Vec<String> = sections().into_iter().flat_map(|it| it.1).collect();
        all.sort_unstable();
        listed.sort_unstable();
        assert_eq!(listed, all);
    }

    #[test]
    fn each_group_has_the_commands_that_it_names_and_the_legacy_one_is_in_none() {
        let mut sections = sections();
        let (heading, others) = sections.pop().unwrap();
        let rows: Vec<String> = sections.iter().map(|it| it.1.join(" ")).collect();
        let shown: Vec<(&str, &str)> = sections
            .iter()
            .zip(&rows)
            .map(|(section, row)| (section.0.as_str(), row.as_str()))
            .collect();
        assert_eq!(shown, GROUPS);
        assert_eq!(heading, OTHERS);
        assert!(others.iter().any(|name| name == "send"), "{others:?}");
    }
}
