//! What earlier releases have written, and the checks that this build still reads it: the tests of
//! `docs/reference/stability.md`.
//!
//! Each release has a directory in `releases`, which never changes. Formats that no release has yet
//! have their samples in `unreleased`. `tests/samples/record` fills both. A format's test is beside
//! its decoder. It passes examples in the present encoding to one of the functions here, which
//! compares them with all samples of that name.
//!
//! A new version of a format gets a new name. The test of the old name stays if this build still
//! reads that version, and becomes a [`check_refused`] otherwise.

use std::{
    collections::BTreeSet,
    env,
    fs::{self, File},
    io::Write as _,
    path::{Path, PathBuf},
};

use data_encoding::HEXLOWER;

/// Checks a binary format. `recode` decodes a message and encodes it again.
///
/// Each sample must still decode to the example at its position, whose bytes may have grown only at
/// their end. So both releases read what the other one sends. New examples go last. `kinds_at` has
/// the positions of bytes that select a kind of message: each value that decodes there needs an
/// example.
///
/// # Panics
/// If one of these rules is broken.
pub fn check_bytes(
    name: &str,
    kinds_at: &[usize],
    examples: impl IntoIterator<Item = impl AsRef<[u8]>>,
    recode: impl Fn(&[u8]) -> Option<Vec<u8>>,
) {
    let examples: Vec<Vec<u8>> = examples
        .into_iter()
        .map(|example| example.as_ref().to_vec())
        .collect();
    for &at in kinds_at {
        let lacking = kinds_without_example(at, &examples, &recode);
        assert!(
            lacking.is_empty(),
            "{name}: the kinds {lacking:?} at byte {at} need an example"
        );
    }
    let text: String = examples
        .iter()
        .map(|example| HEXLOWER.encode(example) + "\n")
        .collect();
    for (path, text) in files(&format!("{name}.hex"), text.as_bytes()) {
        for (index, line) in String::from_utf8_lossy(&text).lines().enumerate() {
            let sample = HEXLOWER
                .decode(line.as_bytes())
                .expect("a sample is hexadecimal");
            let again = recode(&sample)
                .unwrap_or_else(|| panic!("{}: cannot decode {line}", path.display()));
            let is_kept = again.starts_with(&sample) && examples.get(index) == Some(&again);
            assert!(
                is_kept,
                "{}: example {index} has another layout or meaning than {line}",
                path.display()
            );
        }
    }
}

/// Checks bytes that are compared or computed, and not decoded. They must stay the same.
///
/// # Panics
/// If a sample differs from its example.
pub fn check_equal(name: &str, examples: impl IntoIterator<Item = impl AsRef<[u8]>>) {
    check_bytes(name, &[], examples, |sample| Some(sample.to_vec()));
}

/// Checks a version of a binary format that this build no longer speaks. It must not take the
/// released messages for those of its own version.
///
/// # Panics
/// If a sample `is_read`, or no release has that name.
pub fn check_refused(name: &str, is_read: impl Fn(&[u8]) -> bool) {
    let paths = released(&format!("{name}.hex"));
    assert!(!paths.is_empty(), "no release has samples of {name}");
    for path in paths {
        for line in fs::read_to_string(&path).expect("read a sample").lines() {
            let sample = HEXLOWER
                .decode(line.as_bytes())
                .expect("a sample is hexadecimal");
            assert!(!is_read(&sample), "{}: {line} is read", path.display());
        }
    }
}

/// Tries all values of one byte in each example. The padding is for a kind with more fields.
fn kinds_without_example(
    at: usize,
    examples: &[Vec<u8>],
    recode: impl Fn(&[u8]) -> Option<Vec<u8>>,
) -> BTreeSet<u8> {
    let decodes = |kind: &u8| {
        let mut bodies = examples.iter().flat_map(|example| {
            [&[][..], &[0; 128], &[1; 128]].map(|padding| [&example[..], padding].concat())
        });
        bodies.any(|mut body| {
            body.get_mut(at).into_iter().for_each(|byte| *byte = *kind);
            recode(&body).is_some_and(|again| again.get(at) == Some(kind))
        })
    };
    let has_example = |kind: &u8| examples.iter().any(|example| example.get(at) == Some(kind));
    (0..=u8::MAX)
        .filter(|kind| !has_example(kind))
        .filter(decodes)
        .collect()
}

/// Checks that no word of an enumeration was removed or renamed.
///
/// # Panics
/// If one was.
pub fn check_words(name: &str, words: impl IntoIterator<Item = impl ToString>) {
    let words: Vec<String> = words.into_iter().map(|word| word.to_string()).collect();
    for (path, text) in files(&format!("{name}.txt"), (words.join("\n") + "\n").as_bytes()) {
        for word in String::from_utf8_lossy(&text).lines() {
            assert!(
                words.iter().any(|known| known == word),
                "{}: {word} is gone",
                path.display()
            );
        }
    }
}

/// The path and the content of the sample with this relative path, for each release that has it, or
/// else of the unreleased one. While samples are recorded, `example` is written, and takes the place
/// of the unreleased one.
///
/// # Panics
/// If there is no such sample, or if a name is recorded twice.
pub fn files(name: &str, example: &[u8]) -> Vec<(PathBuf, Vec<u8>)> {
    let unreleased = if let Some(directory) = env::var_os("RECORD_SAMPLES") {
        let path = Path::new(&directory).join(name);
        fs::create_dir_all(path.parent().expect("it is in a directory")).expect("make a directory");
        let written = File::create_new(&path).and_then(|mut file| file.write_all(example));
        written.unwrap_or_else(|error| panic!("cannot record {}: {error}", path.display()));
        path
    } else {
        Path::new(UNRELEASED).join(name)
    };
    let mut paths = released(name);
    if paths.is_empty() {
        assert!(
            unreleased.exists(),
            "{name} has no sample: run tests/samples/record"
        );
        paths.push(unreleased);
    }
    paths
        .into_iter()
        .map(|path| (path.clone(), fs::read(path).expect("read a sample")))
        .collect()
}

/// The paths of a sample in the releases that have it.
fn released(name: &str) -> Vec<PathBuf> {
    let paths = fs::read_dir(RELEASES)
        .expect("list the releases")
        .map(|entry| entry.expect("listed").path().join(name));
    let mut paths: Vec<PathBuf> = paths.filter(|path| path.exists()).collect();
    paths.sort();
    paths
}

const RELEASES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/releases");
const UNRELEASED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/unreleased");

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_longer_kind_without_an_example_is_found() {
        let recode =
            |bytes: &[u8]| matches!(bytes, [_, 1, ..] | [_, 9, _, _, ..]).then(|| bytes.to_vec());
        assert_eq!(kinds_without_example(1, &[vec![7, 1]], recode), [9].into());
    }

    #[test]
    #[should_panic(expected = "is read")]
    fn a_retired_version_that_is_still_read_is_found() {
        check_refused("arbiter/claims", |bytes| bytes[0] == 1);
    }
}
