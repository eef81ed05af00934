//! Faults that end by themselves: see `docs/reference/short-faults.md`.
//!
//! Without `SWEEP`, this is a short sample. `SWEEP=all` runs all kinds and lengths on each set-up,
//! and `SWEEP="cut:9 stall:3:dc"` only those. Each result is appended to `system-logs/sweep.tsv` in
//! the target directory.

use std::{env, fs, io::Write as _, time::Duration};

use lab::{
    Flavour,
    production::{
        FaultCost,
        Fencing::{self, DisklessSbd, Power, SbdWithDisk},
        Origin, Setup, Testbed, Topology, TransientFault, TransientKind, Tuning,
    },
    sandbox::{self, Test},
    system_tests,
};

use super::{MACHINES, on_testbed, rounds};

pub(super) fn tests() -> Vec<Test> {
    if env::var_os("SWEEP").is_none() {
        let mut tests = system_tests![
            [MACHINES] a_new_cluster_rides_out_short_faults,
            [MACHINES] a_node_that_returns_while_it_is_being_fenced_harms_no_other,
            [MACHINES] a_controller_that_returns_leaves_the_others_promotable,
        ];
        if rounds().is_some() {
            tests.extend(system_tests![
                [MACHINES] a_controller_that_dies_after_a_lease_gap_harms_no_other,
                [MACHINES] without_fencing_a_restart_after_a_crash_gives_no_second_writer,
            ]);
        }
        return tests;
    }
    system_tests![
        [MACHINES] sweep_diskless_sbd_new,
        [MACHINES] sweep_diskless_sbd_migrated,
        [MACHINES] sweep_diskless_sbd_on_corosync,
        [MACHINES] sweep_sbd_with_a_disk_new,
        [MACHINES] sweep_sbd_with_a_disk_migrated,
        [MACHINES] sweep_sbd_with_a_disk_on_corosync,
        [MACHINES] sweep_power_fencing_new,
        [MACHINES] sweep_power_fencing_migrated,
        [MACHINES] sweep_power_fencing_on_corosync,
        [MACHINES] sweep_an_arbiter_new,
    ]
}

fn a_new_cluster_rides_out_short_faults() {
    let faults = parse("stall:3 freeze:3 cut:4 switch:4 flap:2:dc");
    run(new(DisklessSbd), &faults);
}

fn a_node_that_returns_while_it_is_being_fenced_harms_no_other() {
    run(migrated(DisklessSbd), &parse("cut:9 stall:8 crash:2"));
}

fn a_controller_that_returns_leaves_the_others_promotable() {
    run(migrated(Power), &parse("stall:9:dc"));
}

/// Stalls of these lengths usually end between the expiry of the lease and the eviction. A
/// controller that heard of the gap would need about a second to correct its "no quorum".
fn a_controller_that_dies_after_a_lease_gap_harms_no_other() {
    // sbd's longer timeout would hide the harm.
    let setup = Setup {
        tuning: Tuning::Defaults,
        ..new(DisklessSbd)
    };
    on_testbed(setup, |testbed| {
        let faults = parse("stall:7.98:dc stall:7.92:dc stall:7.96:dc")
            .into_iter()
            .cycle();
        for (fault, delay_ms) in faults.zip([100, 700, 850, 1_050, 1_200, 1_400]) {
            let delay = Duration::from_millis(delay_ms);
            let cost = fault.measure_with_power_loss(testbed, Some(delay))?;
            assert_eq!(
                cost,
                FaultCost::ThatNode,
                "{fault}, no power after {delay:?}"
            );
        }
        Ok(())
    });
}

/// If the others heard of the crash at once, they would promote the resource before the node is back.
fn without_fencing_a_restart_after_a_crash_gives_no_second_writer() {
    let setup = Setup {
        flavour: Flavour::under_test(),
        // Nothing is promised after an eviction, and a busy host can need 7 s for the restart.
        totem: "token: 10000",
        ..Setup::new(Power, Topology::ThreeNodes)
    };
    on_testbed(setup, |testbed| {
        testbed.operate(1, "crm_attribute --name stonith-enabled --update false")?;
        let mut worst = FaultCost::Nothing;
        for fault in parse("crash:2 crash:2:dc").repeat(5) {
            let cost = fault.measure(testbed)?;
            println!("{fault}: {cost:?}");
            assert_ne!(cost, FaultCost::NoRecovery);
            worst = worst.max(cost);
        }
        assert!(worst <= FaultCost::Resource, "{worst:?}");
        Ok(())
    });
}

fn sweep_diskless_sbd_new() {
    sweep(new(DisklessSbd));
}

fn sweep_diskless_sbd_migrated() {
    sweep(migrated(DisklessSbd));
}

fn sweep_diskless_sbd_on_corosync() {
    sweep(on_corosync(DisklessSbd));
}

fn sweep_sbd_with_a_disk_new() {
    sweep(new(SbdWithDisk));
}

fn sweep_sbd_with_a_disk_migrated() {
    sweep(migrated(SbdWithDisk));
}

fn sweep_sbd_with_a_disk_on_corosync() {
    sweep(on_corosync(SbdWithDisk));
}

fn sweep_power_fencing_new() {
    sweep(new(Power));
}

fn sweep_power_fencing_migrated() {
    sweep(migrated(Power));
}

fn sweep_power_fencing_on_corosync() {
    sweep(on_corosync(Power));
}

fn sweep_an_arbiter_new() {
    sweep(Setup {
        topology: Topology::Arbiter,
        ..new(DisklessSbd)
    });
}

fn migrated(fencing: Fencing) -> Setup {
    Setup {
        has_dependent: true,
        // A node can return while a slow agent is switching it off.
        agent_seconds: 5,
        ..Setup::new(fencing, Topology::ThreeNodes)
    }
}

fn new(fencing: Fencing) -> Setup {
    Setup {
        origin: Origin::Guide,
        tuning: Tuning::Guide,
        ..migrated(fencing)
    }
}

fn on_corosync(fencing: Fencing) -> Setup {
    Setup {
        flavour: Flavour::Debian,
        ..migrated(fencing)
    }
}

fn sweep(setup: Setup) {
    let selection = env::var("SWEEP").expect("it selects these tests");
    if selection != "all" {
        return run(setup, &parse(&selection));
    }
    let mut faults = Vec::new();
    for (row, seconds) in LENGTHS.into_iter().enumerate() {
        for (column, kind) in TransientKind::ALL.into_iter().enumerate() {
            faults.push(TransientFault {
                kind,
                length: Duration::from_secs_f64(seconds),
                is_on_dc: (row + column) % 2 == 1,
            });
        }
    }
    run(setup, &faults);
}

/// The results of Debian's corosync are only recorded.
fn run(setup: Setup, faults: &[TransientFault]) {
    let mut healthy = None;
    let mut too_costly = Vec::new();
    for &fault in faults {
        let mut testbed = healthy.take().unwrap_or_else(|| Testbed::start(setup));
        let cost = fault
            .measure(&mut testbed)
            .unwrap_or_else(|violation| panic!("{setup}: before {fault}: {violation}"));
        record(setup, fault, cost);
        let is_too_costly = setup.flavour == Flavour::Ours && cost > cost_max(setup, fault);
        if is_too_costly || cost >= FaultCost::HealthyNode {
            testbed.machines.keep_logs(&format!(".{fault}"));
        }
        if is_too_costly {
            too_costly.push(format!("{fault}: {cost:?}"));
        }
        if cost < FaultCost::NoRecovery {
            healthy = Some(testbed);
        }
    }
    assert!(too_costly.is_empty(), "{setup}: {too_costly:?}");
}

/// The guarantee.
fn cost_max(setup: Setup, fault: TransientFault) -> FaultCost {
    match fault.kind {
        TransientKind::Crash => FaultCost::ThatNode,
        _ if fault.length <= Duration::from_secs(4) => FaultCost::Nothing,
        // All nodes lose quorum, and diskless sbd resets those that do not regain it in time.
        TransientKind::DeadSwitch if setup.fencing == DisklessSbd => FaultCost::HealthyNode,
        TransientKind::DeadSwitch => FaultCost::Resource,
        _ => FaultCost::ThatNode,
    }
}

fn record(setup: Setup, fault: TransientFault, cost: FaultCost) {
    let line = format!("{setup}\t{fault}\t{cost:?}\n");
    print!("{line}");
    if env::var_os("SWEEP").is_some() {
        let directory = sandbox::target_dir().join("system-logs");
        fs::create_dir_all(&directory).expect("create a directory");
        let path = directory.join("sweep.tsv");
        let file = fs::File::options().create(true).append(true).open(path);
        file.and_then(|mut file| file.write_all(line.as_bytes()))
            .expect("record a result");
    }
}

fn parse(list: &str) -> Vec<TransientFault> {
    let words = list.split_whitespace();
    words.map(|word| word.parse().expect("SWEEP")).collect()
}

/// In seconds. corosync gives up its ring after 3.65, and sbd's watchdog expires after 5. A node is
/// evicted after 7.3 to 8, resets itself up to 10 later, and is then taken for fenced.
const LENGTHS: [f64; 12] = [
    0.5, 2.0, 4.0, 5.5, 7.0, 7.5, 8.0, 9.0, 10.5, 13.0, 17.0, 20.0,
];
