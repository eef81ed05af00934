use super::*;

const OLD: &str = "3.16.1";
const NEW: &str = "3.20.5";
const FIRST: &str = r#"id="cib-bootstrap-options""#;
const RULE: &str = r#"<rule id="weekend"/>"#;

fn set(attributes: &str, content: &str) -> String {
    format!("<cluster_property_set {attributes}>{content}</cluster_property_set>")
}

/// Its id is its value.
fn pair(name: &str, value: &str) -> String {
    format!(r#"<nvpair id="{value}" name="{name}" value="{value}"/>"#)
}

/// Each setting as its selector and its value.
fn ask(
    feature_set: &str,
    content: &[String],
    question: impl Fn(&Properties<'_>) -> BTreeSet<Setting>,
) -> Vec<String> {
    let content = content.concat();
    let text = format!(r#"<cib crm_feature_set="{feature_set}">{content}</cib>"#);
    let cib = Document::parse(&text).unwrap();
    let show = |it: Setting| format!("{}: {}", it.selector, it.value.as_deref().unwrap_or("-"));
    Vec::from_iter(question(&Properties::of(&cib)).into_iter().map(show))
}

fn reactions(feature_set: &str, content: &[String]) -> Vec<String> {
    ask(feature_set, content, |it| it.in_effect(FENCE_REACTION))
}

#[test]
fn a_new_name_wins_only_in_a_version_that_knows_it() {
    let both = [
        set(FIRST, &pair("fence-reaction", "stop")),
        set("", &pair("fencing-reaction", "panic")),
    ];
    let (old, new) = (
        "--name fence-reaction: stop",
        "--name fencing-reaction: panic",
    );
    assert_eq!(reactions(OLD, &both), [old]);
    assert_eq!(reactions("3.20.1", &both), [old]);
    assert_eq!(reactions(NEW, &both), [new]);
    assert_eq!(reactions("", &both), [old, new]);
    assert_eq!(reactions(NEW, &both[..1]), [old]);
    assert_eq!(reactions(OLD, &both[1..]), ["--name fence-reaction: -"]);
    assert_eq!(reactions(NEW, &[]), ["--name fencing-reaction: -"]);

    let mut mixed = both.to_vec();
    mixed.push(pair("#feature-set", NEW));
    assert_eq!(reactions(OLD, &mixed), [old, new]);
}

#[test]
fn the_bootstrap_set_comes_first_and_then_the_highest_score() {
    let sets = [
        set(r#"score="9""#, &pair("fence-reaction", "low")),
        set(r#"score="INFINITY""#, &pair("fence-reaction", "high")),
        set(r#"score="1000001""#, &pair("fence-reaction", "same")),
        set(FIRST, &pair("fence-reaction", "first")),
    ];
    let shown = |id| format!("--name fence-reaction --id {id}: {id}");
    assert_eq!(reactions(OLD, &sets), [shown("first")]);
    assert_eq!(reactions(OLD, &sets[..3]), [shown("high"), shown("same")]);
    assert_eq!(reactions(OLD, &sets[..2]), [shown("high")]);
}

#[test]
fn a_set_with_a_rule_may_or_may_not_apply() {
    let sometimes = set("", &(pair("fence-reaction", "panic") + RULE));
    assert_eq!(
        reactions(OLD, std::slice::from_ref(&sometimes)),
        [
            "--name fence-reaction: panic",
            "--name fence-reaction --set-name cib-bootstrap-options: -"
        ]
    );
    let always = set(FIRST, &pair("fence-reaction", "stop"));
    assert_eq!(
        reactions(OLD, &[sometimes, always]),
        ["--name fence-reaction --id stop: stop"]
    );
}

#[test]
fn a_reference_has_the_rank_of_the_set_that_contains_it() {
    let sets = [
        set(FIRST, r#"<nvpair id-ref="stop"/>"#),
        set(r#"score="2""#, &pair("fence-reaction", "panic")),
        set(r#"score="1""#, &pair("fence-reaction", "stop")),
    ];
    assert_eq!(
        reactions(OLD, &sets),
        ["--name fence-reaction --id stop: stop"]
    );
}

#[test]
fn the_fencer_takes_a_single_match_from_anywhere() {
    let waits =
        |features, content: &[String]| ask(features, content, |it| it.for_fencer(WATCHDOG_TIMEOUT));
    let sets = [
        set(FIRST, &pair("stonith-watchdog-timeout", "30")),
        set("", &(pair("fencing-watchdog-timeout", "16") + RULE)),
        set("", &pair("stonith-watchdog-timeout", "40")),
    ];
    assert_eq!(waits(NEW, &sets), ["--name fencing-watchdog-timeout: 16"]);
    assert_eq!(
        waits(OLD, &sets[..2]),
        ["--name stonith-watchdog-timeout: 30"]
    );
    assert!(waits(OLD, &sets).iter().any(|it| it.ends_with(": -")));
}
