//! Compares the rules of the ring and their switches with the tables in `rule_book.md`.

use std::{collections::BTreeSet, fs, path::Path};

/// One rule, as the source file defines it.
#[derive(Debug)]
struct Rule {
    name: String,
    /// The switches that its documentation names.
    documented: BTreeSet<String>,
    /// The switches in its body.
    switches: BTreeSet<String>,
}

#[test]
fn each_rule_names_its_switches_and_has_a_row_in_the_protocols_table() {
    let top = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let read = |path: &str| {
        fs::read_to_string(top.join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
    };
    let (source, document) = (
        read("protocol/src/ring/rules.rs"),
        read("tests/sim/scenarios/meta/rule_book.md"),
    );
    let rules = rules(&source);
    let steps = rows(&document, "| file | what holds |");
    assert!(rules.len() + steps.len() > 30, "{rules:?}");
    for row in steps {
        let cells: Vec<_> = row
            .split('|')
            .map(|cell| cell.trim_matches([' ', '`']))
            .collect();
        let source = read(&format!("protocol/src/{}", cells[1]));
        assert!(
            source.contains(&format!("if mutant!({})", cells[4])),
            "the switch is not in that file: {row}"
        );
    }
    for rule in &rules {
        assert_eq!(
            rule.documented, rule.switches,
            "{}: its documentation and its body",
            rule.name
        );
        let start = format!("| `{}` |", rule.name);
        let row = document.lines().find(|line| line.starts_with(&start));
        let row = row.unwrap_or_else(|| panic!("rule_book.md has no row for {}", rule.name));
        for switch in &rule.switches {
            assert!(
                row.contains(&format!("`{switch}`")),
                "{}: the row lacks {switch}",
                rule.name
            );
        }
    }
    let rows = rows(&document, "| rule | what holds |").len();
    assert_eq!(rows, rules.len(), "rows for rules that are no more");
}

/// The rows of the table with this heading.
fn rows<'a>(document: &'a str, heading: &str) -> Vec<&'a str> {
    document
        .lines()
        .skip_while(|line| !line.starts_with(heading))
        .skip(2)
        .take_while(|line| line.starts_with('|'))
        .collect()
}

fn rules(source: &str) -> Vec<Rule> {
    let mut rules: Vec<Rule> = Vec::new();
    let mut documented = BTreeSet::new();
    for line in source.lines() {
        if let Some((_, switches)) = line
            .strip_prefix("///")
            .and_then(|text| text.split_once("Broken by: "))
        {
            documented = switches
                .trim_end_matches('.')
                .split(", ")
                .map(str::to_owned)
                .collect();
        } else if let Some(rest) = line.strip_prefix("pub(super) fn ") {
            let name = rest.split('(').next().unwrap_or_default().to_owned();
            let documented = std::mem::take(&mut documented);
            rules.push(Rule {
                name,
                documented,
                switches: BTreeSet::new(),
            });
        }
        for part in line.split("mutant!(").skip(1) {
            let switch = part.split(')').next().unwrap_or_default().to_owned();
            rules
                .last_mut()
                .expect("switches stand in functions")
                .switches
                .insert(switch);
        }
    }
    rules
}
