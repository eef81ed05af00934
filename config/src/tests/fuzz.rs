//! Arbitrary texts must not cause a panic, and each rejection must have a message.

use proptest::prelude::*;

use super::{CONF_NODES, NODES, as_conf, assert_same, parse};
use crate::{convert, keys, parser::document::FILE_BYTES_MAX};

/// Parses a text. An error must have at least one message.
fn survives(text: &str) {
    if let Err(problems) = parse(text) {
        assert!(
            problems.iter().next().is_some(),
            "refused without a word: {text}"
        );
    }
}

/// The same for corosync.conf. If the text can be converted, the result must have the same
/// settings.
fn survives_as_conf(text: &str) {
    let before = as_conf(text);
    if let Err(problems) = &before {
        assert!(
            problems.iter().next().is_some(),
            "refused without a word: {text}"
        );
    }
    let converted = convert::convert(text, "c.conf");
    let after = converted.as_ref().map(|converted| parse(&converted.text));
    match (before, after) {
        (Ok(before), Ok(Ok(after))) => assert_same(&before, &after),
        (Ok(_), Err(problems)) => panic!("good, but not to be converted: {problems}"),
        (Ok(_), Ok(Err(problems))) => {
            panic!("good before, but not after the conversion: {problems}")
        }
        (Err(_), Ok(Ok(_))) => panic!("wrong before, but good after the conversion"),
        (Err(_), _) => {}
    }
}

/// Lines that resemble corosync.conf.
fn conf_line() -> impl Strategy<Value = String> {
    let names: Vec<&str> = keys::ROOT
        .all()
        .iter()
        .flat_map(|section| section.keys.iter().map(|key| key.name))
        .chain(["ringnumber", "exec_a", "x"])
        .collect();
    let sections: Vec<&str> = keys::ROOT
        .all()
        .iter()
        .map(|section| section.name())
        .collect();
    let values = prop_oneof![
        "yes|no|on|off|1|0|trace|lowest|[12] [12]|corosync_votequorum|none|aes256",
        (0..2000_u32).prop_map(|number| number.to_string()),
        "[a-z0-9.:/\"\\\\ ]{0,12}",
    ];
    prop_oneof![
        4 => (proptest::sample::select(names), values).prop_map(|(name, value)| format!("{name}: {value}")),
        3 => proptest::sample::select(sections).prop_map(|name| format!("{name} {{")),
        3 => Just("}".to_owned()),
        1 => "\\PC{0,20}",
    ]
}

/// A complete section with some of its keys and values that may be valid.
fn conf_section() -> impl Strategy<Value = String> {
    let sections = keys::ROOT
        .all()
        .into_iter()
        .filter(|section| !section.keys.is_empty() && !section.path.is_empty());
    let section = proptest::sample::select(sections.collect::<Vec<_>>());
    let keys = section.prop_flat_map(|section| {
        let key = (proptest::sample::select(section.keys), 0..6_usize).prop_map(|(key, choice)| {
            let words = ["yes", "no", "1", "0", "2", key.example()];
            format!("{}: {}", key.name, words[choice].trim_matches('"'))
        });
        (Just(section), proptest::collection::vec(key, 0..3))
    });
    keys.prop_map(|(section, keys)| {
        let parts: Vec<&str> = section.path.split('.').collect();
        let open: String = parts.iter().map(|part| format!("{part} {{\n")).collect();
        format!("{open}{}\n{}", keys.join("\n"), "}\n".repeat(parts.len()))
    })
}

/// Lines that resemble corosync.toml.
fn line() -> impl Strategy<Value = String> {
    let names: Vec<&str> = keys::ROOT
        .all()
        .iter()
        .flat_map(|section| section.keys.iter().map(|key| key.name))
        .chain(["node", "totem", "x"])
        .collect();
    let headers: Vec<String> = keys::ROOT
        .all()
        .iter()
        .map(|section| section.header())
        .collect();
    let values = prop_oneof![
        Just("true".to_owned()),
        any::<i64>().prop_map(|number| number.to_string()),
        (0..2000_u32).prop_map(|number| number.to_string()),
        "\"[a-z0-9.:]{0,12}\"",
        "[\\[{\"'}\\],=.a-z0-9 -]{0,10}",
        Just("[{ nodeid = 1 }]".to_owned()),
    ];
    prop_oneof![
        3 => (proptest::sample::select(names), values).prop_map(|(name, value)| format!("{name} = {value}")),
        1 => proptest::sample::select(headers),
        1 => "\\PC{0,20}",
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 512, ..ProptestConfig::default() })]

    #[test]
    fn any_text_is_read_without_a_panic(text in "(?s).{0,200}") {
        survives(&text);
    }

    #[test]
    fn any_mixture_of_lines_is_read_without_a_panic(lines in proptest::collection::vec(line(), 0..30)) {
        survives(&lines.join("\n"));
        survives(&format!("{NODES}{}", lines.join("\n")));
    }

    #[test]
    fn any_text_is_read_as_the_other_syntax_without_a_panic(text in "(?s).{0,200}") {
        survives_as_conf(&text);
    }

    #[test]
    fn any_mixture_of_lines_of_the_other_syntax_is_read_without_a_panic(
        lines in proptest::collection::vec(conf_line(), 0..30),
    ) {
        survives_as_conf(&lines.join("\n"));
        survives_as_conf(&format!("{CONF_NODES}{}", lines.join("\n")));
    }

    #[test]
    fn what_is_good_in_one_syntax_comes_to_the_same_in_the_other(
        sections in proptest::collection::vec(conf_section(), 0..4),
    ) {
        survives_as_conf(&format!("{CONF_NODES}{}", sections.concat()));
    }

    #[test]
    fn a_damaged_example_is_read_without_a_panic(
        cut in any::<prop::sample::Index>(), len in 0_usize..40, with in "\\PC{0,3}",
    ) {
        let mut text = super::EXAMPLE.to_owned();
        let start = (0..=cut.index(text.len())).rev().find(|at| text.is_char_boundary(*at)).unwrap_or(0);
        let end = (start..=(start + len).min(text.len())).rev().find(|at| text.is_char_boundary(*at));
        text.replace_range(start..end.unwrap_or(start), &with);
        survives(&text);
        survives_as_conf(&text);
    }
}

#[test]
fn large_nonsense_in_the_other_syntax_is_refused_in_bounded_work() {
    let size = FILE_BYTES_MAX;
    for text in [
        "a: 1\n".repeat(size / 5),
        "a {\n".repeat(size / 4),
        "{".repeat(size),
        "}\n".repeat(size / 2),
        ":\n".repeat(size / 2),
        format!("{}: 1", "k".repeat(size)),
        format!("totem {{\n{}", "token: 1\n".repeat(size / 9)),
        "uidgid {\nuid: 0\n}\n".repeat(size / 18),
        "nodelist {\nnode {\nnodeid: 1\nring0_addr: x\n}\n}\n".repeat(size / 45),
        format!(
            "quorum {{\ndevice {{\nnet {{\n{}",
            (0..size / 12)
                .map(|n| format!("k{n}: 1\n"))
                .collect::<String>()
        ),
    ] {
        survives_as_conf(&text);
    }
}

#[test]
fn a_large_file_of_nonsense_is_refused_in_bounded_work() {
    // This is not a test of run time: with work that grows with the square of the size, each of
    // these would take minutes.
    let size = FILE_BYTES_MAX;
    for text in [
        "a=1\n".repeat(size / 4),
        "[[a]]\n".repeat(size / 6),
        "[".repeat(size),
        "=".repeat(size),
        "a.".repeat(size / 2),
        "x\n".repeat(size / 2),
        format!("{} = 1", "k".repeat(size)),
        format!("totem = {{ {} }}", "a=1,".repeat(size / 4)),
        (0..size / 12)
            .map(|number| format!("k{number} = 1\n"))
            .collect(),
        (0..size / 12)
            .map(|number| format!("k{number} = , "))
            .collect(),
        "[[uidgid]]\nuid=0\n".repeat(size / 17),
        "[[nodelist.node]]\nnodeid=1\nring0_addr=\"x\"\n".repeat(size / 45),
    ] {
        survives(&text);
    }
}

/// A quarter of the stack that the daemon's threads have, in a build with larger frames than
/// theirs.
const STACK_BYTES: usize = 512 * 1024;

#[test]
fn no_text_chooses_the_depth_of_the_recursion() {
    let key = ["a"; 79].join(".");
    let nested = |open: &str, close: &str, count| {
        format!("x = {}1{}\n", open.repeat(count), close.repeat(count))
    };
    let texts = [
        nested(&format!("{{{key} = "), "}", 79),
        nested(&format!("[{{{key} = "), "}]", 39),
        nested(&format!("{{\n{key} = "), "", 79),
        nested("{a.a.a.a = ", "}", 79),
        nested("{a.a.a.a = [}", "", 5_000),
        nested("[", "]", 50_000),
        format!("[{key}]\n{key} = 1\n"),
        "[a.a.a.a.a.a\nb.b.b.b.b = 1\n".to_owned(),
        (1..79)
            .map(|parts| format!("[[{}]]\n", &key[..2 * parts - 1]))
            .collect(),
    ];
    let check = move || {
        for text in texts {
            let problems = super::parse(&text).expect_err("too deep").to_string();
            assert!(problems.contains("nested more than 8 levels"), "{problems}");
            assert!(crate::edit::ConfigText::new(&text, "corosync.toml".as_ref()).is_err());
        }
    };
    std::thread::Builder::new()
        .stack_size(STACK_BYTES)
        .spawn(check)
        .expect("a thread")
        .join()
        .expect("no panic");
}

#[test]
fn a_large_text_from_another_machine_takes_bounded_work_and_memory() {
    // With work or memory that grows with the square of the size, each of these would take minutes
    // or gigabytes.
    let half = FILE_BYTES_MAX / 2 - 100;
    let many = |line: &dyn Fn(usize) -> String| (0..half / 12).map(line).collect::<String>();
    let (name, spaces) = ("n".repeat(half), " ".repeat(half));
    for (file, text, is_usable) in [
        (
            "corosync.toml",
            format!("[{name}]\n{}", many(&|n| format!("k{n}=1\n"))),
            false,
        ),
        (
            "corosync.conf",
            format!("{name} {{\n{}}}\n", many(&|n| format!("k{n}:1\n"))),
            false,
        ),
        (
            "corosync.toml",
            format!("{spaces}x = {{{}a=1}}\n", many(&|n| format!("k{n}={{}},"))),
            false,
        ),
        ("corosync.toml", many(&|n| format!("[k{n}]\na=1\n")), true),
        (
            "corosync.conf",
            format!("totem {{\n{}}}\n", many(&|n| format!("k{n}:1\n"))),
            true,
        ),
        (
            "corosync.conf",
            format!(
                "nodelist {{\n{}}}\n",
                many(&|n| format!("node{{\nname:{n}\nk:1\n}}\n"))
            ),
            true,
        ),
    ] {
        let used = crate::edit::ConfigText::new(&text, file.as_ref())
            .and_then(|mut text| text.keep_local(None));
        assert_eq!(used.is_ok(), is_usable, "{file}: {used:?}");
    }
}
