//! Generates the commands and options in `packaging/man` from their definitions for clap.
//!
//! A page is written by hand, except for the regions between comments like these:
//!
//! ```text
//! .\" generated: command node add        the usage line and the summary of a subcommand
//! .\" end
//! .\" generated: options node add        its options; without a name, those of the program
//! .\" end
//! ```
//!
//! Each program has a unit test that calls [`check`], because its definitions are private.

use std::{env, fs, io, path::Path};

use clap::{Arg, Command, CommandFactory, builder::StyledStr};
use clap_mangen::Man;

/// Compares a page in `packaging/man` with the program's command line. `UPDATE=1` rewrites it.
///
/// # Panics
/// If the page is out of date, or has no region for a command or its options.
pub fn check<Program: CommandFactory>(page: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../../packaging/man")
        .join(page);
    let found = fs::read_to_string(&path).expect("the page exists");
    let program = Program::command();
    let missing = missing_regions(&found, &program, "");
    assert!(missing.is_empty(), "{page} lacks the regions {missing:?}");
    let wanted = regenerate(&found, &program);
    if env::var_os("UPDATE").is_some() {
        fs::write(&path, wanted).expect("the repository can be written");
    } else {
        assert!(found == wanted, "{page} is out of date; run: {UPDATE}");
    }
}

/// `path` has a space before the name of each subcommand.
fn missing_regions(page: &str, command: &Command, path: &str) -> Vec<String> {
    let mut missing = Vec::new();
    if command.get_arguments().any(is_listed) {
        missing.push(format!("options{path}"));
    } else if !command.has_subcommands() {
        missing.push(format!("command{path}"));
    }
    missing.retain(|region| !has_region(page, region));
    for inner in command.get_subcommands().filter(|it| !it.is_hide_set()) {
        let path = format!("{path} {}", inner.get_name());
        missing.extend(missing_regions(page, inner, &path));
    }
    missing
}

fn has_region(page: &str, region: &str) -> bool {
    page.contains(&format!("{BEGIN}{region}\n"))
}

fn regenerate(page: &str, program: &Command) -> String {
    let mut parts = page.split(BEGIN);
    let mut text = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (region, rest) = part.split_once('\n').expect("a whole line");
        let (_, prose) = rest.split_once(END).expect("each region has an end");
        let content = match region.split_once(' ') {
            None if region == "options" => options(program.clone()),
            Some(("command", path)) => entry(subcommand(program, path)),
            // They belong to an entry in a list of commands, so they are indented like its text.
            Some(("options", path)) if has_region(page, &format!("command {path}")) => {
                format!(".RS\n{}.RE\n", options(subcommand(program, path)))
            }
            Some(("options", path)) => options(subcommand(program, path)),
            _ => panic!("unknown region: {region}"),
        };
        text += &format!("{BEGIN}{region}\n{content}{END}{prose}");
    }
    text
}

/// A subcommand without `--help` and the global options, which a page lists only once.
fn subcommand(program: &Command, path: &str) -> Command {
    let found = path.split(' ').try_fold(program, Command::find_subcommand);
    let found = found.unwrap_or_else(|| panic!("there is no command `{path}`"));
    found.clone().bin_name(path).disable_help_flag(true)
}

fn entry(mut command: Command) -> String {
    // clap_mangen's own synopsis omits the values of options, and which arguments can be repeated.
    let usage = command.render_usage().to_string().replace("Usage: ", "");
    let summary = sentence(command.get_about().expect("each command has a summary"));
    let man = Man::new(command.override_usage(usage).long_about(summary));
    let usage = section(|out| man.render_synopsis_section(out));
    let summary = section(|out| man.render_description_section(out));
    format!(".TP\n{usage}{summary}")
}

fn options(command: Command) -> String {
    let man = Man::new(
        command.mut_args(|argument| match argument.get_help().map(sentence) {
            Some(help) => argument.help(help),
            None => argument.hide(true),
        }),
    );
    section(|out| man.render_options_section(out))
}

/// An argument without help, like NODE in `kill NODE`, appears only in the usage line.
fn is_listed(argument: &Arg) -> bool {
    !argument.is_hide_set() && argument.get_help().is_some()
}

/// clap removes the full stop from the first paragraph of a doc comment.
fn sentence(help: &StyledStr) -> String {
    format!("{help}.")
}

/// What clap_mangen renders for a section, without its preamble and heading.
fn section(render: impl FnOnce(&mut Vec<u8>) -> io::Result<()>) -> String {
    let mut bytes = Vec::new();
    render(&mut bytes).expect("a vector takes everything");
    let text = String::from_utf8(bytes).expect("it was made of strings");
    let (_, text) = text.split_once(".SH ").expect("the section is not empty");
    let (_, text) = text.split_once('\n').expect("the heading is a line");
    // The preamble has defined the string Aq.
    let mut text = text
        .replace(r"\*(Aq", r"\(aq")
        .replace("\n\n.br", "")
        .replace("\n\n", "\n.IP\n");
    while text.contains('`') {
        text = text.replacen('`', r"\fB", 1).replacen('`', r"\fR", 1);
    }
    text
}

const BEGIN: &str = ".\\\" generated: ";
const END: &str = ".\\\" end\n";
const UPDATE: &str = "UPDATE=1 cargo test -p arbiter -p daemon -p tools manual_page";

#[cfg(test)]
mod tests {
    use super::*;

    fn program() -> Command {
        let name = Arg::new("NAME").required(true).help("The node's `name`");
        let node = Command::new("node")
            .subcommand(Command::new("add").about("Add a node").arg(name))
            .subcommand(Command::new("list").about("List the nodes"));
        Command::new("tool").subcommand(node)
    }

    #[test]
    fn a_nested_command_or_its_options_cannot_be_left_out() {
        let page = format!("{BEGIN}command node add\n{END}");
        assert_eq!(
            missing_regions(&page, &program(), ""),
            ["options node add", "command node list"]
        );
    }

    #[test]
    fn regions_are_replaced_and_the_prose_stays() {
        let page = |content| format!("before\n{BEGIN}options node add\n{content}{END}after\n");
        assert_eq!(
            regenerate(&page("stale\n"), &program()),
            page(".TP\n<\\fINAME\\fR>\nThe node\\(aqs \\fBname\\fR.\n")
        );
    }
}
