//! Directories with files of both formats.

use std::{
    fs,
    path::PathBuf,
    time::{Duration, SystemTime},
};

use super::{CONF, NATIVE};
use crate::{FileChoice, convert::convert, load, load_for_reload, next_file};

const SHOP: &str = "totem {\ncluster_name: shop\ncrypto_cipher: none\ncrypto_hash: none\n}\n\
                    nodelist {\nnode {\nnodeid: 1\nring0_addr: 127.0.0.1\n}\n}\n";

struct Directory {
    toml: PathBuf,
    conf: PathBuf,
    _root: tempfile::TempDir,
}

/// The `corosync.toml` is the later file.
fn directory(conf: &str, toml: &str) -> Directory {
    let root = tempfile::tempdir().unwrap();
    let directory = Directory {
        toml: root.path().join(NATIVE),
        conf: root.path().join(CONF),
        _root: root,
    };
    fs::write(&directory.conf, conf).unwrap();
    fs::write(&directory.toml, toml).unwrap();
    directory
}

fn as_toml(conf: &str) -> String {
    convert(conf, CONF).unwrap().text
}

#[test]
fn a_stray_file_is_named_first_at_a_start_and_at_a_reload() {
    let elsewhere = as_toml(SHOP)
        .replace("shop", "example")
        .replace("127.0.0.1", "192.0.2.77");
    for text in [
        "",
        "# a note\n",
        "[quorum.device]\nmodel = \"net\"\n",
        "[system\n",
        SHOP,
        &elsewhere,
    ] {
        let files = directory(SHOP, text);
        let start = load(&files.toml).unwrap_err();
        let reload = load_for_reload(&files.conf, FileChoice::Found).unwrap_err();
        for problems in [start.to_string(), reload.to_string()] {
            let first = problems.lines().next().unwrap();
            for words in ["corosync.toml:1:1: this ", "stray file", "hides", "delete"] {
                assert!(first.contains(words), "{text}: {problems}");
            }
        }
        assert_eq!(next_file(&files.conf, FileChoice::Found), None);
        assert!(load_for_reload(&files.conf, FileChoice::Named).is_ok());
    }
}

#[test]
fn a_valid_file_of_another_cluster_starts_with_a_warning_that_doctor_shows() {
    let files = directory(SHOP, &as_toml(SHOP).replace("shop", "test"));
    let warnings = load(&files.toml).unwrap().warnings;
    let stray = warnings.iter().find(|it| it.message.contains("stray"));
    assert!(
        stray.is_some_and(|it| it.ignored.is_some() && it.message.contains("\"shop\"")),
        "{warnings:?}"
    );
}

#[test]
fn a_conversion_is_stray_once_corosync_conf_has_a_later_version() {
    let version = |number| SHOP.replace("totem {", &format!("totem {{\nconfig_version: {number}"));
    for (conf, toml, is_stray) in [(5, 4, true), (5, 5, false), (5, 6, false)] {
        let files = directory(&version(conf), &as_toml(&version(toml)));
        let warnings = format!("{:?}", load(&files.toml).unwrap().warnings);
        assert_eq!(warnings.contains("stray"), is_stray, "{warnings}");
        let next = next_file(&files.conf, FileChoice::Found);
        assert_eq!(next.is_none(), is_stray);
    }
}

#[test]
fn a_converted_file_with_a_mistake_is_not_called_stray() {
    for (right, wrong) in [
        ("nodeid = 1", "nodeid = one"),
        ("[totem]", "[totem]\ntokn = 1"),
        ("\"127.0.0.1\"", "127.0.0.1"),
        ("\"shop\"", "shop"),
    ] {
        let files = directory(SHOP, &as_toml(SHOP).replace(right, wrong));
        let problems = load(&files.toml).unwrap_err().to_string();
        assert!(!problems.contains("stray"), "{problems}");
    }
}

/// A restored `corosync.toml` can be older than the package that has brought the sample.
#[test]
fn debians_sample_is_in_nobodys_way() {
    let files = directory(&SHOP.replace("shop", "debian"), &as_toml(SHOP));
    let sample = fs::File::options().write(true).open(&files.conf).unwrap();
    let later = SystemTime::now() + Duration::from_secs(60);
    sample.set_modified(later).unwrap();
    let config = load_for_reload(&files.toml, FileChoice::Found).unwrap();
    let warnings = format!("{:?}", config.warnings);
    assert!(!warnings.contains("corosync.conf"), "{warnings}");
    fs::remove_file(&files.toml).unwrap();
    assert_eq!(next_file(&files.toml, FileChoice::Found), None);
}

#[test]
fn corosync_conf_is_the_next_file_once_corosync_toml_is_gone() {
    let files = directory(SHOP, &as_toml(SHOP));
    assert_eq!(next_file(&files.toml, FileChoice::Found), None);
    fs::remove_file(&files.toml).unwrap();
    let next = next_file(&files.toml, FileChoice::Found);
    assert_eq!(next, Some(files.conf.clone()));
    let refused = load_for_reload(&files.toml, FileChoice::Found).unwrap_err();
    let expected = "corosync.conf:1:1: the daemon still uses corosync.toml";
    assert!(refused.to_string().contains(expected), "{refused}");
}
