//! The examples of `corosync-client` on three nodes. Users copy these examples, so they must be
//! correct.
//!
//! Those of replicated state and locks are in `replicated.rs`.

use lab::{
    Cluster, Spec,
    sandbox::{self, Need},
    system_tests,
};

pub(crate) fn tests() -> Vec<sandbox::Test> {
    system_tests![
        [] the_example_of_each_service_runs,
        [Need::PythonPackage] the_python_package_passes_its_own_tests,
    ]
}

/// The directory of the Python package.
const PYTHON_PACKAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../clients/python");

fn cluster() -> Cluster {
    // This configuration names a quorum provider. A busy machine does not break the ring so soon.
    Cluster::start(Spec {
        hosts: true,
        token_ms: Some(2000),
        ..Spec::default()
    })
}

fn the_python_package_passes_its_own_tests() {
    let cluster = cluster();
    let python = sandbox::python().expect("the test needs the package");
    let tests = format!("{PYTHON_PACKAGE}/tests");
    let mut program = cluster.command(2, python);
    let output = program
        .args(["-m", "unittest", "discover", "--verbose", &tests])
        .output()
        .expect("run Python");
    // unittest reports on standard error.
    let report = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.success() && !report.contains("Ran 0 tests"),
        "{report}"
    );
}

fn the_example_of_each_service_runs() {
    let cluster = cluster();
    let run = |example: &str, arguments: &[&str]| {
        let output = cluster.run_on(2, sandbox::example(example), arguments);
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        assert!(
            output.status.success(),
            "{example}: {text}{}",
            String::from_utf8_lossy(&output.stderr)
        );
        text
    };
    let said = run("cpg", &[]);
    assert!(
        said.contains("1 members") && said.contains("says hello from"),
        "{said}"
    );
    assert!(run("evs", &[]).ends_with("node 2 says hello\n"));
    assert!(run("quorum", &["--once"]).contains(": go\n"));
    let said = run("votequorum", &[]);
    assert!(
        said.contains("node 3 has 1 votes\n") && said.ends_with("3 of 3 votes, 2 needed: enough\n"),
        "{said}"
    );
    let said = run("cmap", &[]);
    assert!(said.contains("nodelist.node.1.nodeid = 2\n"), "{said}");
    assert!(
        said.contains("example.counter was 41 and is 42\nexample.counter was 42 and is gone\n"),
        "{said}"
    );
    let said = run("cfg", &[]);
    assert!(
        said.starts_with("this is node 2\n") && said.contains("node 3 answers at 10.77.0.3\n"),
        "{said}"
    );
}
