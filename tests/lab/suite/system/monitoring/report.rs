//! The page of `corosyncctl report` in a real browser, without a network.

use std::{
    fs,
    process::{Command, Stdio},
};

use lab::{
    sandbox::{self, program},
    system_tests,
};
use serde_json::Value;

pub(crate) fn tests() -> Vec<sandbox::Test> {
    use sandbox::Need::Browser;
    system_tests![
        [Browser] the_page_works_in_a_browser_without_a_network_and_its_picture_can_be_zoomed,
    ]
}

fn the_page_works_in_a_browser_without_a_network_and_its_picture_can_be_zoomed() {
    // No daemon runs here, so the tool reads the files of this directory.
    let place = sandbox::root().join("report");
    fs::create_dir_all(place.join(".history")).expect("make a directory");
    fs::write(place.join(".history/00000001.jsonl"), HISTORY).expect("write a history");
    let page = place.join("report.html");
    let mut report = Command::new(program("corosyncctl"));
    report
        .arg("report")
        .arg(&page)
        .args(["--since", "2027-01-01 00:00", "--state-dir"])
        .arg(&place);
    let report = report.output().expect("run a tool");
    assert!(report.status.success(), "{report:?}");

    let text = fs::read_to_string(&page).expect("a page");
    let end = "</body></html>";
    let text = text.strip_suffix(end).expect("it is whole").to_owned()
        + "<script>"
        + USE
        + "</script>"
        + end;
    let used = place.join("used.html");
    fs::write(&used, text).expect("write a page");
    let mut browser = Command::new("chromium-headless-shell");
    // Its own sandbox needs privileges that a test may not have.
    browser.args([
        "--no-sandbox",
        "--disable-gpu",
        "--disable-dev-shm-usage",
        "--enable-logging=stderr",
    ]);
    browser
        .arg(format!(
            "--user-data-dir={}",
            place.join("browser").display()
        ))
        .arg("--dump-dom")
        .arg(&used);
    let browser = browser
        .stdin(Stdio::null())
        .output()
        .expect("run a browser");
    let errors = String::from_utf8_lossy(&browser.stderr);
    let console: Vec<&str> = errors
        .lines()
        .filter(|line| line.contains(":CONSOLE:"))
        .collect();
    // The last script writes one line itself. So a browser that shows no errors would be noticed.
    assert!(
        matches!(console[..], [line] if line.contains("the page was used")),
        "{console:#?}\n{errors}"
    );

    let shown = String::from_utf8_lossy(&browser.stdout).into_owned();
    let result = shown
        .split("<pre id=\"result\">")
        .nth(1)
        .and_then(|rest| rest.split("</pre>").next());
    let result: Value = serde_json::from_str(result.expect("the script has ended")).expect("JSON");
    println!("{result:#}");
    assert_eq!(
        result["requests"],
        serde_json::json!([]),
        "the page needs no other file"
    );
    assert_eq!(
        result["colours"]["bars"], result["colours"]["legend"],
        "bars have the colours of the legend"
    );
    let width = |step: &str| result[step]["width"].as_f64().expect("a number");
    let times = |step: &str| result[step]["times"].as_str().expect("a text");
    let is_near = |one: f64, other: f64| (one / other - 1.0).abs() < 0.01;
    assert!(
        is_near(width("button"), 2.0 * width("whole")),
        "a button shows half of the time"
    );
    assert_eq!(times("all"), times("whole"), "another one shows all again");
    assert!(
        is_near(width("wheel"), 1.3 * width("whole")),
        "the wheel zooms"
    );
    assert!(
        is_near(width("drag"), width("wheel")) && times("drag") != times("wheel"),
        "dragging moves"
    );
    assert!(
        width("show") > 2.0 * width("drag"),
        "the button of an incident shows its time"
    );
}

/// Does what a reader does, and writes what follows into the page. `picture` and `ticks` are those
/// of the page's own script.
const USE: &str = r#"
const state = () => ({
  width: parseFloat(document.querySelector("rect.paused").getAttribute("width")),
  times: ticks.map((tick) => `${tick.textContent} at ${tick.getAttribute("x")}`).join(),
});
const steps = { whole: state() };
document.querySelector("[data-zoom='0.5']").click();
steps.button = state();
document.getElementById("all").click();
steps.all = state();
const box = picture.getBoundingClientRect();
const middle = box.left + box.width / 2;
picture.dispatchEvent(new WheelEvent("wheel", { deltaY: -100, clientX: middle, cancelable: true }));
steps.wheel = state();
picture.dispatchEvent(new PointerEvent("pointermove", { buttons: 1, movementX: -box.width / 20 }));
steps.drag = state();
[...document.querySelectorAll("[data-at]")].sort((a, b) => a.dataset.at - b.dataset.at)[0].click();
steps.show = state();
const colours = (selector, property) =>
  ["quorum", "paused", "ring"].map((name) => getComputedStyle(document.querySelector(selector(name)))[property]);
steps.colours = {
  bars: colours((name) => `rect.${name}`, "fill"),
  legend: colours((name) => `.legend .${name} i`, "backgroundColor"),
};
steps.requests = performance.getEntriesByType("resource").map((entry) => entry.name);
const result = document.createElement("pre");
result.id = "result";
result.textContent = JSON.stringify(steps);
document.body.append(result);
console.error("the page was used");
"#;

/// Node 3 is paused for a minute. Texts of nodes cannot add anything to the page.
const HISTORY: &str = r#"{"time_ms":1800000000000,"node":1,"run":1,"monotonic_ms":1000,"ring":{"nodeid":1,"seq":4},"message":0,"kind":"ring","joined":[],"lost":[],"members":[1,2,3],"text":"new ring of nodes 1, 2 and 3"}
{"time_ms":1800000000100,"node":1,"run":1,"monotonic_ms":1100,"ring":{"nodeid":1,"seq":4},"message":3,"kind":"quorum_gained","cause":"majority","reason":"a majority","text":"there is quorum: a majority"}
{"time_ms":1800000100000,"node":1,"run":1,"monotonic_ms":101000,"ring":{"nodeid":1,"seq":8},"message":0,"kind":"ring","is_warning":true,"joined":[],"lost":[3],"cause":"unreachable","members":[1,2],"text":"new ring of nodes 1 and 2, without node 3"}
{"time_ms":1800000159000,"node":3,"run":3,"monotonic_ms":160000,"ring":{"nodeid":1,"seq":4},"message":9,"kind":"paused","is_warning":true,"lasted_ms":60000,"text":"corosync did not run for 60000 ms <img src=x onerror=alert(1)>"}
{"time_ms":1800000160000,"node":1,"run":1,"monotonic_ms":161000,"ring":{"nodeid":1,"seq":12},"message":0,"kind":"ring","joined":[],"lost":[],"members":[1,2,3],"text":"new ring of nodes 1, 2 and 3, joined by node 3"}
{"time_ms":1800000300000,"node":2,"run":2,"monotonic_ms":301000,"ring":{"nodeid":1,"seq":12},"message":4,"kind":"reloaded","by":1,"text":"the configuration was reloaded, as node 1 has requested"}
"#;
