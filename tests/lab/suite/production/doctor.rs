//! `corosyncctl doctor` under fencing, mostly on clusters that still run Debian's corosync.

use corosync_client::admin::Remedy;
use lab::{
    Flavour,
    production::{
        Fencing::{DisklessSbd, Power, SbdWithDisk},
        Setup, Testbed,
        Topology::{Qdevice, ThreeNodes, TwoNode},
        Tuning, Violation, site,
    },
    sandbox::Test,
    system_tests,
};

use super::{MACHINES, on_testbed, rounds};
use crate::remedies::follow;

pub(super) fn tests() -> Vec<Test> {
    let mut tests = system_tests![
        [MACHINES] a_split_brain_by_forced_quorum_is_reported_after_the_merge,
        [MACHINES] unsafe_settings_of_sbd_and_qdevice_are_named,
        [MACHINES] unsafe_settings_of_sbd_are_repaired_on_both_daemons,
    ];
    if rounds().is_some() {
        tests.extend(system_tests![
            [MACHINES] unsafe_settings_of_three_nodes_are_named,
            [MACHINES] unsafe_settings_of_a_pair_are_named,
            [MACHINES] the_properties_in_effect_are_judged_and_repaired,
        ]);
    }
    tests
}

/// A change on node 1, and the cause that `doctor` must then report.
type Case = (&'static str, &'static str);

fn unsafe_settings_of_sbd_and_qdevice_are_named() {
    let cases = [
        (
            "crm_attribute --name stonith-watchdog-timeout --update 6",
            "sbd_settings",
        ),
        (
            "crm_attribute --name stonith-watchdog-timeout --delete",
            "no_fence_device",
        ),
        (
            "crm_attribute --name stonith-enabled --update false",
            "no_fencing",
        ),
        ("systemctl stop corosync-qdevice", "device_client"),
    ];
    check(Setup::new(DisklessSbd, Qdevice), &cases);
}

fn unsafe_settings_of_three_nodes_are_named() {
    let cases = [
        (
            "crm_attribute --name no-quorum-policy --update ignore",
            "quorum_ignored",
        ),
        (
            "mount -t tmpfs none /var/lib/corosync",
            "state_dir_volatile",
        ),
        ("corosync-select --force corosync-rs", "other_daemon"),
        ("ip address flush dev eth1", "interface"),
    ];
    let setup = Setup {
        links: 2,
        ..Setup::new(Power, ThreeNodes)
    };
    check(setup, &cases);
}

fn unsafe_settings_of_a_pair_are_named() {
    let cases = [
        ("sed -i /^SBD_DEVICE/d /etc/default/sbd", "sbd_settings"),
        (WITHOUT_WAIT_FOR_ALL, "no_wait_for_all"),
    ];
    check(Setup::new(SbdWithDisk, TwoNode), &cases);
}

pub(crate) fn unsafe_settings_of_sbd_are_repaired_on_both_daemons() {
    for flavour in [Flavour::Ours, Flavour::Debian] {
        let setup = Setup {
            flavour,
            totem: "failure_detection: fast\ntoken: 7000",
            ..Setup::new(DisklessSbd, ThreeNodes)
        };
        on_testbed(setup, |testbed| {
            if flavour == Flavour::Ours {
                await_doctor(testbed, "critical.*is silent for 7020 ms")?;
                repair(testbed, &Remedy::DetectPatiently)?;
                for change in ["failure_detection fast", "peer_timeout 1000"] {
                    let answer =
                        testbed.operate(1, &format!("! corosyncctl config set totem.{change}"))?;
                    assert!(answer.contains("diskless sbd"), "{answer}");
                }
            }
            repair(testbed, &panic_through("--name fence-reaction"))?;
            testbed.operate(
                1,
                "crm_attribute --name stonith-watchdog-timeout --update 6",
            )?;
            repair(testbed, &raise_wait_to(10))?;
            testbed.machines.run(
                1,
                "! corosyncctl doctor --json | grep -e critical -e sbd_settings",
            );
            testbed.outlast_watchdog()
        });
    }
}

/// The Pacemaker of these machines is older than 3.0.2, so it ignores the new names.
fn the_properties_in_effect_are_judged_and_repaired() {
    const IS_CONTENT: &str =
        "corosyncctl doctor --json >/run/doctor; ! grep sbd_settings /run/doctor";
    const SECOND_SET: &str = r#"cibadmin --create --scope crm_config --xml-text '
        <cluster_property_set id="second" score="INFINITY">
          <nvpair id="second-old" name="fence-reaction" value="panic"/>
          <nvpair id="second-new" name="fencing-reaction" value="panic"/>
          <nvpair id="second-wait" name="fencing-watchdog-timeout" value="60"/>
        </cluster_property_set>'"#;
    const DROP_IN: &str = "/run/systemd/system/sbd.service.d";
    let setup = Setup {
        tuning: Tuning::Guide,
        ..Setup::new(DisklessSbd, ThreeNodes)
    };
    on_testbed(setup, |testbed| {
        testbed.machines.run(1, IS_CONTENT);
        testbed.operate(
            1,
            &format!(
                "crm_attribute --name fence-reaction --update stop && \
                 crm_attribute --name stonith-watchdog-timeout --update 20 && {SECOND_SET}"
            ),
        )?;
        let in_effect = "--name fence-reaction --id fence-fence-reaction";
        repair(testbed, &panic_through(in_effect))?;
        repair(testbed, &raise_wait_to(30))?;
        testbed.machines.run(1, IS_CONTENT);

        testbed.machines.run(
            1,
            &format!(
                "mkdir {DROP_IN} && printf '[Service]\\nEnvironment=SBD_OPTS=-I20\\n' >{DROP_IN}/slow.conf && \
                 systemctl daemon-reload"
            ),
        );
        await_doctor(testbed, "^critical.*sbd.service has settings of its own")?;
        testbed
            .machines
            .run(1, r#"echo 'SBD_OPTS="-vI 20"' >>/etc/default/sbd"#);
        await_doctor(testbed, "^critical.*timeouts are not known.*SBD_OPTS")?;
        await_doctor(testbed, "^warning.*edited after sbd had started").map(drop)
    });
}

fn panic_through(property: &str) -> Remedy {
    Remedy::PanicWhenFenced {
        property: property.to_owned(),
    }
}

fn raise_wait_to(seconds: u64) -> Remedy {
    Remedy::RaiseWatchdogTimeout {
        property: "--name stonith-watchdog-timeout".to_owned(),
        seconds,
    }
}

/// Follows a remedy of `doctor`, which must leave the resource running.
fn repair(testbed: &mut Testbed, remedy: &Remedy) -> Result<String, Violation> {
    let printed = await_doctor(testbed, &remedy.to_string())?;
    follow(testbed.setup.flavour, &printed, remedy, |command| {
        testbed.operate(1, command)
    })
}

/// The set-up has no warnings, and then each change adds its own.
fn check(setup: Setup, cases: &[Case]) {
    let setup = Setup {
        flavour: Flavour::Debian,
        ..setup
    };
    on_testbed(setup, |testbed| {
        if setup.fencing != Power {
            let remedy = "crm_attribute --name fence-reaction --update panic";
            await_doctor(testbed, remedy)?;
            testbed.machines.run(
                1,
                &format!("corosyncctl takeover --check | grep '{remedy}'"),
            );
            testbed.machines.run(1, remedy);
        }
        let text = await_doctor(testbed, "^Checked.*Pacemaker")?;
        // corosync may have counted a timeout while its nodes started.
        testbed.await_condition(
            1,
            "! corosyncctl doctor | grep -E '^(warning|critical)' | grep -v counted",
        )?;
        assert!(
            text.contains("nothing on this node stands in the way"),
            "{text}"
        );
        let status = testbed.machines.run(1, "corosyncctl status");
        assert!(status.contains("Failover:   starts about"), "{status}");
        println!("{status}");
        for (change, cause) in cases {
            testbed.machines.run(1, change);
            let script = format!("corosyncctl doctor --json | grep '\"cause\": \"{cause}\"'");
            testbed.await_condition(1, &script)?;
        }
        await_doctor(testbed, "Not checked").map(drop)
    });
}

fn await_doctor(testbed: &mut Testbed, words: &str) -> Result<String, Violation> {
    let script = format!("corosyncctl doctor | tee /run/doctor | grep '{words}'");
    let result = testbed.await_condition(1, &script);
    let text = testbed.machines.run(1, "cat /run/doctor");
    println!("{text}");
    result.map(|()| text)
}

const WITHOUT_WAIT_FOR_ALL: &str = "sed -i 's/^two_node: 1/&\\nwait_for_all: 0/' /etc/corosync/corosync.conf && corosync-cfgtool -R";

fn a_split_brain_by_forced_quorum_is_reported_after_the_merge() {
    let machines = site::running(Flavour::Ours, 3);
    machines.network().cut(&[3], &[1, 2]);
    machines.wait_ring(&[1, 2]);
    machines.wait(3, "corosync-quorumtool -si | grep -x 'Nodes: *1'");
    // An overlap of a moment could be an error of the clocks.
    machines.run(3, "corosync-quorumtool -e 1 && sleep 2");
    machines.network().heal();
    machines.wait_ring(&[1, 2, 3]);
    machines.wait(
        1,
        "corosyncctl doctor | grep '^critical.*had quorum at the same time'",
    );
}
