//! Checks the table of scenarios in `scenarios.md`, and that of attacks in
//! `docs/internals/testing.md`: each test that they name must exist.

use std::{
    fs,
    path::{Path, PathBuf},
};

/// A row of the table: its number and its last column.
struct Row<'a> {
    number: usize,
    tests: &'a str,
}

#[test]
fn every_scenario_has_a_row_and_every_named_test_exists() {
    let (top, document) = document("tests/sim/scenarios/meta/scenarios.md");
    let rows: Vec<Row<'_>> = document.lines().filter_map(row).collect();
    assert!(
        rows.is_sorted_by_key(|row| row.number),
        "the rows are in order"
    );
    let count = format!("The table has {} faults", rows.len());
    assert!(document.contains(&count), "the document must say: {count}");
    let uncovered = document.lines().filter_map(|line| {
        line.strip_prefix("- Scenario ")?
            .split(':')
            .next()?
            .parse()
            .ok()
    });
    let mut numbers: Vec<usize> = rows.iter().map(|row| row.number).chain(uncovered).collect();
    numbers.sort_unstable();
    assert_eq!(
        numbers,
        (1..=100).collect::<Vec<_>>(),
        "each number is either tested or listed as not covered"
    );
    let mut faults = Vec::new();
    for Row { number, tests } in rows {
        let named = names(tests);
        if named.is_empty() {
            faults.push(format!("{number}: the row names no test: {tests}"));
        }
        let missing = named.into_iter().filter(|name| !exists(&top, name));
        faults.extend(missing.map(|name| format!("{number}: there is no test {name}")));
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

#[test]
fn every_attack_has_a_test_that_exists() {
    let (top, document) = document("docs/internals/testing.md");
    let section = document
        .split("\n## ")
        .find(|section| section.starts_with("Attacks\n"));
    let lines = section
        .expect("there is such a section")
        .lines()
        .skip_while(|line| !line.starts_with('|'));
    let rows = lines.take_while(|line| line.starts_with('|')).skip(2);
    let mut count = 0;
    for row in rows {
        let named = row
            .strip_suffix('|')
            .and_then(|row| row.rsplit('|').next())
            .map(names)
            .unwrap_or_default();
        assert!(!named.is_empty(), "{row}");
        let missing: Vec<&str> = named
            .into_iter()
            .filter(|name| !exists(&top, name))
            .collect();
        assert!(missing.is_empty(), "there is no test {missing:?}");
        count += 1;
    }
    assert!(count >= 20, "{count} attacks");
}

#[test]
fn every_row_of_the_threat_model_is_attacked() {
    let (top, document) = document("docs/internals/testing.md");
    let policy = fs::read_to_string(top.join("SECURITY.md")).expect("the policy is there");
    let attackers: Vec<&str> = policy
        .lines()
        .filter_map(|line| line.strip_prefix("| ")?.split(" | ").next())
        .collect();
    assert!(attackers.len() > 10, "{attackers:?}");
    for attacker in attackers {
        assert!(
            document.contains(&format!("\n| {attacker} | ")),
            "no test has this attacker: {attacker}"
        );
    }
}

#[test]
fn every_file_of_scenarios_is_compiled() {
    fn check(directory: &Path, parent: &Path) {
        let declarations = fs::read_to_string(parent).expect("a directory has its module");
        for entry in fs::read_dir(directory).expect("the sources are there") {
            let path = entry.expect("the directory is readable").path();
            if path.is_dir() {
                check(&path, &path.with_extension("rs"));
            } else if path != parent && path.extension().is_some_and(|end| end == "rs") {
                let name = path
                    .file_stem()
                    .expect("a file has a name")
                    .to_string_lossy();
                assert!(
                    declarations.contains(&format!("mod {name};")),
                    "{} is no module",
                    path.display()
                );
            }
        }
    }
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("scenarios");
    check(&directory, &directory.join("main.rs"));
}

/// The top of the workspace, and the document at this path in it.
fn document(path: &str) -> (PathBuf, String) {
    let top = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    (
        top.clone(),
        fs::read_to_string(top.join(path)).expect("the tables are there"),
    )
}

/// The names in this text, which are between backticks.
fn names(text: &str) -> Vec<&str> {
    text.split('`').skip(1).step_by(2).collect()
}

/// Parses a row of the table. `None` for the heading and other lines.
fn row(line: &str) -> Option<Row<'_>> {
    let mut cells = line
        .strip_prefix('|')?
        .strip_suffix('|')?
        .split('|')
        .map(str::trim);
    let number = cells.next()?.parse().ok()?;
    Some(Row {
        number,
        tests: cells.next_back()?,
    })
}

/// Whether a test exists, given as `file::test` or `path/file.rs::test`.
fn exists(top: &Path, name: &str) -> bool {
    let Some((file, test)) = name.split_once("::") else {
        return false;
    };
    let path = if file.ends_with(".rs") {
        top.join(file)
    } else {
        top.join(format!("tests/sim/scenarios/{file}.rs"))
    };
    let Ok(text) = fs::read_to_string(path) else {
        return false;
    };
    let Some((before, _)) = text.split_once(&format!("fn {test}()")) else {
        return false;
    };
    // The attributes are the lines between the function and the blank line before it. System tests
    // have none: they are in a list.
    let attributes = before.rsplit("\n\n").next();
    let is_test =
        |attributes: &str| attributes.contains("#[test]") || attributes.contains("#[tokio::test");
    file.starts_with("tests/lab/") || attributes.is_some_and(is_test)
}
