//! The demo itself, with fewer rows: a visitor's first command ends well.

use std::process::Command;

#[test]
fn the_demo_ends_well() {
    run(&["--rows", "8000", "--prometheus"]);
}

#[test]
#[ignore = "needs TiDB"]
fn the_demo_ends_well_in_tidb() {
    run(&["--target", "tidb", "--rows", "3000", "--tx-rate", "20"]);
}

fn run(args: &[&str]) {
    let output = Command::new(env!("CARGO_BIN_EXE_dm-demo")).args(args).output().unwrap();
    let said = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{said}{}", String::from_utf8_lossy(&output.stderr));
    assert!(said.contains("the new leader has the lock"), "{said}");
    assert!(said.contains("lost: 0\ndoubled: 0"), "{said}");
}
