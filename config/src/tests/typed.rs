//! Files as people type or paste them. Each form gives the settings of the clean file, or a message
//! that names the cause. None makes the daemon wait for DNS.
//!
//! A row replaces one part of a clean file. `FORM` alone must give the same settings, and
//! `FORM => TEXT` a message with that text.

use std::{fs, path::Path};

use super::{FakeHost, settings};
use crate::{Config, Diagnostics, edit::ConfigText, parse_on, text_of};

struct Clean {
    name: &'static str,
    text: &'static str,
}

const TOML: Clean = Clean {
    name: "corosync.toml",
    text: "\
[totem]
token = 3000
[quorum]
provider = \"corosync_votequorum\"
two_node = true
[[nodelist.node]]
nodeid = 1
name = \"alpha\"
ring0_addr = \"192.0.2.1\"
[[nodelist.node]]
nodeid = 2
ring0_addr = \"192.0.2.2\"
",
};

const CONF: Clean = Clean {
    name: "corosync.conf",
    text: "\
totem {
token: 3000
}
quorum {
provider: corosync_votequorum
two_node: 1
}
nodelist {
node {
nodeid: 1
name: alpha
ring0_addr: 192.0.2.1
}
node {
nodeid: 2
ring0_addr: 192.0.2.2
}
}
",
};

impl Clean {
    fn parse(&self, text: &str) -> Result<Config, Diagnostics> {
        let directory = Path::new("/nonexistent");
        parse_on(&FakeHost::default(), text, self.name, directory)
    }

    /// Replaces the first `part` by the form of each row.
    #[track_caller]
    fn check(&self, part: &str, rows: &[&str]) {
        assert!(self.text.contains(part));
        let clean = settings(&self.parse(self.text).expect("the clean file"));
        let mut failures = Vec::new();
        for row in rows {
            let (form, cause) = row.split_once(" => ").unwrap_or((row, ""));
            let result = self.parse(&self.text.replacen(part, form, 1));
            let messages: Vec<String> = match &result {
                Ok(config) => config.warnings.iter().map(ToString::to_string).collect(),
                Err(problems) => problems.iter().map(ToString::to_string).collect(),
            };
            let is_right = match result {
                Err(problems) if problems.may_pass() => false,
                _ if !cause.is_empty() => messages.iter().any(|it| it.contains(cause)),
                result => result.is_ok_and(|config| settings(&config) == clean),
            };
            if !is_right {
                failures.push(format!("{row:?} gave {messages:?}"));
            }
        }
        assert!(failures.is_empty(), "{}", failures.join("\n"));
    }
}

const NOT_ADDRESSES: &[&str] = &[
    "192.0.2.1/24 => without a prefix",
    "192.0.2.1/255.255.255.0 => without a prefix length or netmask",
    "2001:db8::1/64 => without a prefix",
    "[2001:db8::1] => without brackets",
    "[192.0.2.1] => without brackets",
    "192.0.2.1:5405 => without a port",
    "[2001:db8::1]:5405 => without a port",
    "alpha:5405 => without a port",
    "udp://192.0.2.1 => not a URL",
    "https://alpha.example.org:8006/ => not a URL",
    "192.0.2.1, 198.51.100.1 => only one address",
    "192.0.2.1 alpha => only one address",
    "192,0,2,1 => commas",
    "192.0.2.1; => the character `;`",
    "root@alpha => the character `@`",
    "<ADDRESS> => the character `<`",
    "$NODE_IP => the character `$`",
    "192.0.2.* => the character `*`",
    "münchen => the character `ü`",
    "192.0.2 => four numbers",
    "192.0.2.1.5 => four numbers",
    "192.0.2.1. => four numbers",
    "192.0.2.256 => from 0 to 255",
    "192.0.2.X => four numbers",
    "192.O.2.1 => four numbers",
    "192.0.2.1-3 => four numbers",
    "3221225985 => four numbers",
    "192.0.2.010 => leading zeros",
    "192.0.2.09 => leading zeros",
    "192.0..2.1 => between its dots",
    ".example.org => begins with a letter",
    "--force => begins with a letter",
    "2001:db8:::1 => an IPv6 address has",
    "2001:db8::1::2 => an IPv6 address has",
    "2001:db8:0:1 => an IPv6 address has",
    "02:00:5e:00:53:01 => an IPv6 address has",
    "192.0.2.1%eth0 => only a link-local",
    "2001:db8::1%eth0 => only a link-local",
    "fe80::1% => the name of an interface",
    "192.0.2.1\u{200b} => an invisible character (U+200B)",
    "\u{202a}192.0.2.1\u{202c} => an invisible character (U+202A)",
    "\u{feff}alpha => an invisible character (U+FEFF)",
    "node\u{2011}1 => a typographic dash (U+2011)",
    "“192.0.2.1” => a typographic quote (U+201C)",
    "192．0．2．1 => a full-width character (U+FF0E)",
];

#[test]
fn text_that_can_never_be_an_address_is_an_ordinary_error() {
    TOML.check("192.0.2.2", NOT_ADDRESSES);
    CONF.check("192.0.2.2", NOT_ADDRESSES);
}

/// `init`, `node add`, `node move` and a join all write addresses in this way.
#[test]
fn commands_refuse_the_same_addresses() {
    for row in NOT_ADDRESSES {
        let (form, cause) = row.split_once(" => ").expect("a cause");
        let mut text = ConfigText::new(CONF.text, Path::new(CONF.name)).expect("the clean file");
        let error = text.move_node(1, &[form.to_owned()]).expect_err(form);
        assert!(error.to_string().contains(cause), "{error}");
    }
}

#[test]
fn a_name_that_does_not_resolve_yet_is_still_waited_for() {
    for name in ["gamma", "gamma_1.example.org.", "fe80::2%eth9"] {
        let result = CONF.parse(&CONF.text.replace("192.0.2.2", name));
        assert!(result.expect_err(name).may_pass(), "{name}");
    }
}

#[test]
fn strings_in_toml() {
    let addresses = [
        "ring0_addr='192.0.2.1'",
        "\"ring0_addr\" = \"192.0.2.1\" # “eth0”",
        "ring0_addr = 192.0.2.1 => in quotes: `ring0_addr = \"192.0.2.1\"`",
        "ring0_addr = 192.0.2.1 # eth0 => in quotes: `ring0_addr = \"192.0.2.1\"`",
        "ring0_addr = 2001:db8::1 => in quotes: `ring0_addr = \"2001:db8::1\"`",
        "ring0_addr = fe80::1%eth0 => in quotes",
        "ring0_addr = alpha.example.org => in quotes",
        "ring0_addr = 192.0.2.1/24 => without a prefix",
        "ring0_addr = \" 192.0.2.1\" => without spaces",
        "ring0_addr = [\"192.0.2.1\"] => not a list",
        "ring0_addr = \"192.0.2.1\", => unexpected \",\" after the value",
        "ring0_addr = \"192.0.2.1\"; => unexpected \";\" after the value",
        "ring0_addr = \"192.0.2.1\" // eth0 => unexpected \"// eth0\"",
        "ring0_addr = \"\" => must not be empty",
        "ring0_addr = => \"ring0_addr\" has no value",
        "ring0_addr: 192.0.2.1 => the syntax of corosync.conf",
        "ring0-addr = \"192.0.2.1\" => did you mean `ring0_addr`",
        "ringO_addr = \"192.0.2.1\" => did you mean `ring0_addr`",
    ];
    TOML.check("ring0_addr = \"192.0.2.1\"", &addresses);
    let names = [
        "'alpha'",
        "\"\"\"alpha\"\"\"",
        "alpha => in quotes: `name = \"alpha\"`",
        "node 1 => in quotes: `name = \"node 1\"`",
        "“alpha” => a typographic quote (U+201C)",
        "‘alpha’ => a typographic quote (U+2018)",
        "„alpha“ => a typographic quote (U+201E)",
        "«alpha» => a typographic quote (U+00AB)",
        "\"alpha” => a typographic quote (U+201D)",
        "\"alpha => expected `\"`",
        "\"alpha \" => the last character, \" \", is part of the value",
        "\"'alpha'\" => the quotes are part of the value",
        "\"alpha\u{200b}\" => (U+200B) is part of the value",
        "\"al\u{202e}pha\" => (U+202E) is part of the value",
        "1 => must be a string",
    ];
    TOML.check("\"alpha\"", &names);
}

#[test]
fn numbers_and_booleans_in_toml() {
    let numbers = [
        "3_000",
        "+3000",
        "3000 # ms",
        "3000ms => `token = 3000`",
        "3000 ms => `token = 3000`",
        "03000 => `token = 3000`",
        "3s => a whole number of milliseconds, not \"3s\"",
        "3,000 => a whole number of milliseconds, not \"3,000\"",
        "3 000 => a whole number of milliseconds, not \"3 000\"",
        "3\u{202f}000 => a no-break space (U+202F)",
        "3.000 => not a floating-point number",
        "3e3 => not a floating-point number",
        "3000; => not \"3000;\"",
        "3000 ; ms => not \"3000 ; ms\"",
        "\"3000\" => not the string \"3000\"",
        "0x => without digits",
        "３０００ => a full-width character",
        "${TOKEN} => not \"${TOKEN}\"",
    ];
    TOML.check("3000", &numbers);
    let booleans = [
        "yes => write `two_node = true`",
        "on => write `two_node = true`",
        "True => write `two_node = true`",
        "NO => write `two_node = false`",
        "enabled => must be true or false",
        "\"yes\" => must be true or false",
        "\"true\" => must be true or false, not the string",
        "1 => must be true or false",
    ];
    TOML.check("true", &booleans);
}

#[test]
fn the_layout_of_toml() {
    let keys = [
        "\t token=3000 \r",
        "\u{a0}\u{a0}token = 3000 => a no-break space (U+00A0)",
        "token\u{a0}=\u{a0}3000 => a no-break space (U+00A0)",
        "token = 3000\u{a0} => a no-break space (U+00A0)",
        "token = 3000\n\u{a0} => a no-break space (U+00A0)",
        "\u{200b}token = 3000 => an invisible character (U+200B)",
        "to\u{ad}ken = 3000 => an invisible character (U+00AD)",
        "\u{3000}token = 3000 => an invisible character (U+3000)",
        "\u{feff}token = 3000 => an invisible character (U+FEFF)",
        "token = 3000\n\u{feff}[logging] => an invisible character (U+FEFF)",
        "token ＝ 3000 => a full-width character",
        "; token = 3000 => a comment must begin with `#`",
        "// the timeout => a comment must begin with `#`",
        "Token = 3000 => did you mean `token`",
        "token 3000 => expected `=`",
        "token = 3000\ntoken = 3000 => already defined",
        "two_node = true => it belongs to [quorum]",
    ];
    TOML.check("token = 3000", &keys);
    let headers = [
        "\u{feff}[totem]",
        "[ totem ] # the ring",
        "```toml\n[totem] => Markdown",
        "\u{feff}totem.version = two\n[totem] => a whole number, not \"two\"",
        "[Totem] => did you mean `totem`",
        "[totem => expected `]`",
        "[[totem]] => write [totem] once",
        "totem { => the syntax of corosync.conf",
        "totem: => the syntax of corosync.conf",
    ];
    TOML.check("[totem]", &headers);
}

#[test]
fn values_in_corosync_conf() {
    let names = [
        "\talpha\u{a0}\r",
        "\"alpha\" => the quotes are part of the value",
        "'alpha' => the quotes are part of the value",
        "“alpha” => a typographic quote (U+201C) is part of the value",
        "alpha; => the last character, \";\", is part of the value",
        "alpha, => the last character, \",\", is part of the value",
        "alpha\u{200b} => (U+200B) is part of the value",
        "alpha–1 => a typographic dash (U+2013) is part of the value",
        "alph\u{fffd} => a byte that is not UTF-8",
        "alpha # first => `#` is part of the value",
    ];
    CONF.check("alpha", &names);
    let addresses = [
        "192.0.2.1 # eth0",
        "\"192.0.2.1\" => without quotes",
        "'192.0.2.1' => without quotes",
    ];
    CONF.check("192.0.2.1", &addresses);
    let numbers = [
        "3000ms",
        "3000 ms",
        "3000 # ms",
        "03000",
        "3s => a whole number of milliseconds, not \"3s\"",
        "3,000 => not \"3,000\"",
        "3000.0 => not \"3000.0\"",
        "3000; => not \"3000;\"",
        "3000\u{200b} => not \"3000\\u{200b}\"",
        "\"3000\" => without quotes",
        "{{ token }} => not \"{{ token }}\"",
    ];
    CONF.check("3000", &numbers);
    let booleans = [
        "two_node: yes",
        "two_node: True",
        "two_node: ON",
        "two_node: \"1\" => without quotes",
        "two_node: enabled => must be \"yes\" or \"no\"",
    ];
    CONF.check("two_node: 1", &booleans);
    let choices = [
        "\"corosync_votequorum\" => without quotes",
        "corosync-votequorum => \"corosync_votequorum\"",
    ];
    CONF.check("corosync_votequorum", &choices);
}

#[test]
fn the_layout_of_corosync_conf() {
    let keys = [
        "\u{a0}\u{a0}token:\u{a0}3000",
        "token : 3000",
        "token:3000",
        "token = 3000 => the syntax of corosync.toml",
        "bindnetaddr = 2001:db8:: => the syntax of corosync.toml",
        "token 3000 => expected `section {`, `key: value`",
        "token：3000 => a full-width character (U+FF1A)",
        "\u{200b}token: 3000 => unknown key `\\u{200b}token`",
        "\u{200b} => an invisible character (U+200B)",
        "Token: 3000 => did you mean `token`",
        "- token: 3000 => did you mean `token`",
        "; the timeout => a comment must begin with `#`",
        "// the timeout => a comment must begin with `#`",
    ];
    CONF.check("token: 3000", &keys);
    let beginnings = [
        "\u{feff}totem {",
        "totem{",
        "```\ntotem { => Markdown",
        "totem: {",
        "totem { # the ring => a comment needs its own line",
        "totem\n{ => on the same line",
        "totem { version: 2 => after `{`, which must end its line",
        "totem: => write totem {",
        "[totem] => the syntax of corosync.toml",
        "totem\u{200b} { => \"totem\\u{200b}\" is not a valid section name",
    ];
    CONF.check("totem {", &beginnings);
    let ends = [
        "\t} \r",
        "} # totem => a comment needs its own line",
        "}#totem: end => a comment needs its own line",
        "}; => unexpected \";\" after `}`",
        "}, => unexpected \",\" after `}`",
        "}\n} => no section is open",
        " => is not closed",
    ];
    CONF.check("}", &ends);
}

#[test]
fn a_comment_after_a_brace_is_the_only_error() {
    let problems = CONF.parse(&CONF.text.replacen('}', "} # totem", 1));
    assert_eq!(
        problems.expect_err("corosync refuses it too").to_string(),
        "corosync.conf:3:3: a comment needs its own line"
    );
}

#[test]
fn the_cipher_names_of_corosync_3_2_are_treated_like_aes128() {
    for bits in [128, 192, 256] {
        for (dash, mode) in [("-", "cbc"), ("-", "ctr"), ("", "ctr")] {
            let name = format!("aes{dash}{bits}-{mode}");
            let form = format!("totem {{\ncrypto_cipher: {name}");
            let noted = format!("{form} => crypto_cipher {name} is treated as aes256");
            CONF.check("totem {", &[&form, &noted]);
        }
    }
}

#[test]
fn a_path_in_a_proposed_command_is_quoted_for_the_shell() {
    let host = FakeHost {
        key: Err(std::io::ErrorKind::NotFound),
        ..FakeHost::default()
    };
    let text = CONF.text.replace("token: 3000", "keyfile: /my $keys/k");
    let problems = parse_on(&host, &text, CONF.name, Path::new("/nonexistent"));
    let message = problems.expect_err("no key").to_string();
    assert!(message.contains("-k '/my $keys/k'`"), "{message}");
}

#[test]
fn other_encodings_and_line_endings_are_named() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    for clean in [TOML, CONF] {
        let path = directory.path().join(clean.name);
        for mark in ["", "\u{feff}"] {
            for bytes_of in [u16::to_le_bytes, u16::to_be_bytes] {
                let text = format!("{mark}{}", clean.text);
                let bytes = Vec::from_iter(text.encode_utf16().flat_map(bytes_of));
                fs::write(&path, bytes).expect("written");
                let error = text_of(&path).expect_err("UTF-16");
                assert!(error.to_string().contains("not UTF-8"), "{error}");
            }
        }
        let crlf = clean.text.replace('\n', "\r\n");
        let cr = clean.text.replace('\n', "\r") + " => end with CR alone";
        clean.check(clean.text, &[&crlf, &cr]);
    }
}
