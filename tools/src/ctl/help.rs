//! The first page of `corosyncctl --help`. clap has no groups of commands, so they are part of the
//! template.

use anstyle::Style;
use clap::Command;

/// The commands by task.
const GROUPS: [(&str, &[&str]); 5] = [
    (
        "Inspect",
        &["status", "doctor", "history", "top", "report", "quorum"],
    ),
    (
        "Configure",
        &["init", "node", "arbiter", "config", "key", "reload"],
    ),
    ("Maintain", &["restart"]),
    (
        "Run programs",
        &["lock", "elect", "register", "leader", "claims"],
    ),
    (
        "Install and migrate",
        &["takeover", "convert", "completions"],
    ),
];

const EXAMPLES: &str =
    "  corosyncctl init shop                     Create a cluster on this machine
  corosyncctl node add beta                 Invite a second machine
  corosyncctl history --since '1 hour ago'  Find out why a node was fenced
  corosyncctl quorum what-if --lost beta    Check whether a node may be stopped
  corosyncctl restart --rolling             Finish an upgrade";

const EXIT_STATUS: &str =
    "  0   success                     8   invalid file or failed precondition
  1   failure                     10  `doctor` has warnings
  2   invalid command line        11  `doctor` has critical findings
  3   no quorum                   69  the election has no leader
  4   only partly finished        73  another process has the lock
  5   the outcome is unknown      75  lock lost; the command was stopped
  6   the daemon stayed busy      77  lock lost; the command may still run
  126 the command cannot be run   127 the command was not found";

/// Gives the command its help text.
pub(super) fn grouped(command: Command) -> Command {
    let title = Style::new().bold().underline();
    let name = Style::new().bold();
    let mut groups = String::new();
    for (group, names) in GROUPS {
        groups += &format!("{title}{group}:{title:#}\n");
        for found in names
            .iter()
            .filter_map(|name| command.find_subcommand(name))
        {
            let about = found
                .get_about()
                .map(ToString::to_string)
                .unwrap_or_default();
            groups += &format!("  {name}{:<16}{name:#}{about}\n", found.get_name());
        }
        groups.push('\n');
    }
    command.help_template(format!(
        "{{about}}\n\n{{usage-heading}} \
         {{usage}}\n\n{groups}{title}Options:{title:#}\n{{options}}\n\n\
         {title}Examples:{title:#}\n{EXAMPLES}\n\n{title}Exit status:{title:#}\n{EXIT_STATUS}\n"
    ))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use clap::CommandFactory as _;

    use super::{super::Options, *};

    #[test]
    fn the_help_lists_every_command_and_fits_a_terminal() {
        let mut command = grouped(Options::command());
        let all = command
            .get_subcommands()
            .filter(|found| !found.is_hide_set())
            .map(Command::get_name);
        let listed = GROUPS.iter().flat_map(|(_, names)| names.iter().copied());
        assert_eq!(all.collect::<BTreeSet<_>>(), listed.collect());
        for line in command.render_help().to_string().lines() {
            assert!(line.chars().count() <= 80, "{line}");
        }
    }

    #[test]
    fn the_examples_are_valid_command_lines() {
        for line in EXAMPLES.lines() {
            let line = line
                .trim()
                .split("  ")
                .next()
                .expect("a command")
                .replace("'1 hour ago'", "1h");
            assert!(
                Options::command()
                    .try_get_matches_from(line.split(' '))
                    .is_ok(),
                "{line}"
            );
        }
    }
}
